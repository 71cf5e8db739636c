# What a kubelet needs whose machine is a set of namespaces.
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
# The host's name servers cannot be reached.
resolvConf: /dev/null
volumePluginDir: /var/lib/kubelet/volume-plugins
# The disk is the host's, and imported images cannot be pulled again.
imageGCHighThresholdPercent: 100
evictionHard: {memory.available: 10Mi, nodefs.available: 100Mi, imagefs.available: 100Mi}

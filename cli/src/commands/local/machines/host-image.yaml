# The image `host` is empty but for links into /usr. This gives its containers the programs of the host.
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicy
metadata: {name: host-image}
spec:
  reinvocationPolicy: Never
  matchConstraints:
    resourceRules: [{apiGroups: [""], apiVersions: [v1], resources: [pods], operations: [CREATE]}]
  matchConditions: [{name: uses-host, expression: "object.spec.containers.exists(c, c.image == 'host')"}]
  mutations:
  - patchType: ApplyConfiguration
    applyConfiguration:
      expression: >
        Object{spec: Object.spec{
          volumes: [Object.spec.volumes{name: "host-usr", hostPath: Object.spec.volumes.hostPath{path: "/usr"}}],
          containers: object.spec.containers.filter(c, c.image == "host").map(c, Object.spec.containers{
            name: c.name,
            imagePullPolicy: "Never",
            volumeMounts: [Object.spec.containers.volumeMounts{name: "host-usr", mountPath: "/usr", readOnly: true}]
          })
        }}
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicyBinding
metadata: {name: host-image}
spec: {policyName: host-image}

# kube-proxy applies a Service's addresses at once and on every node, so a controller could only react after the capture.
# The policy is evaluated for each Node. It leaves a Service the ports and addresses that it has.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: mesoraft-taken-ports}
spec:
  paramKind: {apiVersion: v1, kind: Node}
  matchConstraints:
    resourceRules: [{apiGroups: [""], apiVersions: [v1], operations: [CREATE, UPDATE], resources: [services]}]
  variables:
  - name: own
    expression: params.?status.?addresses.orValue([]).map(it, it.address)
  - name: taken
    expression: params.metadata.?annotations[?'mesoraft/taken-ports'].orValue('').split(',')
  - name: isPublished
    expression: >-
      object.spec.type == 'LoadBalancer' &&
      object.?status.?loadBalancer.?ingress.orValue([]).exists(it, has(it.ip) && it.ip in variables.own)
  - name: isExternal
    expression: object.spec.?externalIPs.orValue([]).exists(it, it in variables.own)
  - name: wasExternal
    expression: oldObject != null && oldObject.spec.?externalIPs.orValue([]).exists(it, it in variables.own)
  - name: kept
    expression: >-
      oldObject != null && (variables.wasExternal || !variables.isExternal) ? oldObject.spec.?ports.orValue([]) : []
  - name: captured
    expression: >-
      object.spec.?ports.orValue([]).filter(port,
        !variables.kept.exists(it, it.port == port.port && it.protocol == port.protocol) &&
        variables.taken.exists(it, it.contains('-')
          ? int(it.split('-')[0]) <= port.port && port.port <= int(it.split('-')[1])
          : it == string(port.port) + '/' + port.protocol))
  validations:
  - expression: "!(variables.isPublished || variables.isExternal) || size(variables.captured) == 0"
    messageExpression: >-
      'port ' + string(variables.captured[0].port) + ' is taken on the node ' + params.metadata.name +
      ', by a program or by the offers of Mesos; choose another port'
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: mesoraft-taken-ports}
spec:
  policyName: mesoraft-taken-ports
  validationActions: [Deny]
  paramRef: {selector: {}, parameterNotFoundAction: Allow}
---
# Nothing reports the ports of the hosts that are not nodes, and traffic for their addresses reaches no kube-proxy from
# outside. Such an external IP could only capture the nodes' connections to that host.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: mesoraft-other-hosts}
spec:
  paramKind: {apiVersion: v1, kind: ConfigMap}
  matchConstraints:
    resourceRules: [{apiGroups: [""], apiVersions: [v1], operations: [CREATE, UPDATE], resources: [services]}]
  variables:
  - name: captured
    expression: >-
      object.spec.?externalIPs.orValue([]).filter(it, it in params.?data.orValue({}) &&
        !(oldObject != null && it in oldObject.spec.?externalIPs.orValue([]) && oldObject.spec.?ports == object.spec.?ports))
  validations:
  - expression: size(variables.captured) == 0
    messageExpression: >-
      'the external IP ' + variables.captured[0] + ' is that of a host of this Mesos cluster that is not a node'
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: mesoraft-other-hosts}
spec:
  policyName: mesoraft-other-hosts
  validationActions: [Deny]
  paramRef: {name: mesoraft-other-hosts, namespace: kube-system, parameterNotFoundAction: Allow}

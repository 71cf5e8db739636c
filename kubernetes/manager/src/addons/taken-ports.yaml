# kube-proxy applies a Service's addresses at once and on every node, so a controller could only react after the capture.
# The policy leaves a Service the ports and addresses that it has. taken_ports.rs adds the variable `hosts`.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: mesoraft-taken-ports}
spec:
  matchConstraints:
    resourceRules: [{apiGroups: [""], apiVersions: [v1], operations: [CREATE, UPDATE], resources: [services]}]
  variables:
  - name: external
    expression: object.spec.?externalIPs.orValue([])
  - name: published
    expression: >-
      object.?status.?loadBalancer.?ingress.orValue([]).filter(it, object.spec.type == 'LoadBalancer' && has(it.ip)).map(it, it.ip)
  - name: formerExternal
    expression: "oldObject != null ? oldObject.spec.?externalIPs.orValue([]) : []"
  - name: formerPorts
    expression: "oldObject != null ? oldObject.spec.?ports.orValue([]) : []"
  - name: captured
    expression: >-
      (variables.external + variables.published).map(ip,
        object.spec.?ports.orValue([]).filter(port,
          !((ip in variables.formerExternal || !(ip in variables.external)) &&
            variables.formerPorts.exists(it, it.port == port.port && it.protocol == port.protocol)) &&
          variables.hosts.exists(part, ip in part && part[ip].split(',').exists(it, it.contains('-')
            ? int(it.split('-')[0]) <= port.port && port.port <= int(it.split('-')[1])
            : it == string(port.port) + '/' + port.protocol))
        ).map(port, 'port ' + string(port.port) + ' is taken on the node ' + ip)
      ).filter(messages, size(messages) > 0)
  # Nothing reports the ports of the hosts that are not nodes, and traffic for their addresses reaches no kube-proxy from
  # outside. Such an external IP could only capture the nodes' connections to that host.
  - name: foreign
    expression: >-
      variables.external.filter(ip, variables.hosts.exists(part, ip in part && part[ip] == '*') &&
        !(ip in variables.formerExternal && oldObject.spec.?ports == object.spec.?ports))
  validations:
  - expression: size(variables.captured) == 0
    messageExpression: variables.captured[0][0] + ', by a program or by the offers of Mesos; choose another port'
  - expression: size(variables.foreign) == 0
    messageExpression: >-
      'the external IP ' + variables.foreign[0] + ' is that of a host of this Mesos cluster that is not a node'
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: mesoraft-taken-ports}
spec:
  policyName: mesoraft-taken-ports
  validationActions: [Deny]

apiVersion: v2
name: litek8s
description: Virtual IPs spread over the nodes of a cluster, and pods as gateways.
type: application
version: 0.5.0
appVersion: 0.5.0
# ValidatingAdmissionPolicies are stable from here on, and a pod's token names its node.
kubeVersion: ">=1.30.0-0"
keywords: [networking, loadbalancer, vip, egress]

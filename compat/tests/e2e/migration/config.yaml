token: a-secret-that-was-chosen
cluster-init: "true"
write-kubeconfig-mode: 0640
write-kubeconfig-group: "4242"
disable: traefik,local-storage
flannel-iface: eth0
node-label:
  - disk=ssd
kubelet-arg:
  - max-pods=42
  - --system-reserved=cpu=300m

# Every key of the cluster file in release 0.4.0.
name: home
release: dist
sshConfig: ssh/config
settings:
  server:
    open-port: 6443/tcp,51820/udp
  agent:
    max-pods: 50
    strict-firewall: true
  witness:
    log: debug
machines:
  - name: vm
    ssh: root@192.0.2.250
    role: server
    address: k8s.example.org
    labels:
      topology.kubernetes.io/zone: cloud
    settings:
      tls-san: [a.example.org, b.example.org]
  - name: second
    ssh: ssh://owner@192.168.1.10:2222
    role: server
  - name: nas
    ssh: nas
    role: witness
  - name: pi
    ssh: owner@192.168.1.11
    role: agent
    jump: me@bastion
    skipChecks: [clock]

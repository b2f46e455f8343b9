# What the application answers. A new value replaces its pods and those of the ingress.
edition: first
# The node of the databases; any unless given.
databaseNode: ""
# Whether the ingress also gets a VIP.
vip: false
# How long a pod serves after its deletion, while the nodes take it out of its Service.
drainSeconds: 5

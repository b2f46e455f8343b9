"""The CSI driver of the tests. compat/csi/README.md describes it."""

NAME = "loop.csi.litek8s.dev"
TOPOLOGY_KEY = f"{NAME}/node"
# The socket of the node plugin, as the containers of its pod see it.
SOCKET = "/csi/csi.sock"

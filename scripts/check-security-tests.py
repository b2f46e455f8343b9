"""Each row of the security model's tables of credentials and ports has tests, and those exist.

The tests of a credential use it, revoke it as its row says, and see it refused.
Those of a port are served there, and refused.
"""

import re
import sys
from collections.abc import Iterator
from pathlib import Path

PAGE = Path("docs/security/model.md")
SERVER = "apiserver/tests/server"
E2E = "compat/tests/e2e"

JOIN_TOKENS = f"{E2E}/mistakes::mistakes_are_refused_corrections_take_effect_and_tokens_end"
IDENTITY = f"{E2E}/identity::credentials_are_withdrawn_and_the_ca_is_replaced"
MEMBERS = f"{SERVER}/revocation::removed_members_are_refused_and_their_successors_are_not"
NODES = f"{SERVER}/revocation::a_node_and_its_pods_are_refused_from_its_deletion_on"
NODE_PORTS = f"{E2E}/containers/monitoring::prometheus_reads_all_nodes_and_nobody_else_does"
PEERS = f"{E2E}/failures/peers::a_peer_reaches_pods_and_services_and_nothing_else_until_it_is_deleted"
TICKETS = "node-agent/kubelet/src/peer/tests"

# FILE::FUNCTION, by the text of a row's first cell.
TESTS = {
    "DATA_DIR/server-token": [JOIN_TOKENS],
    "DATA_DIR/agent-token, a created token": [JOIN_TOKENS],
    "DATA_DIR/admin.kubeconfig": [IDENTITY, NODE_PORTS],
    "a user's certificate": [f"{SERVER}/certificates::a_person_gets_a_certificate_from_whoever_may_approve"],
    "a peer's configuration": [PEERS],
    "a node's key": [NODES, IDENTITY, f"{SERVER}/node_rights::only_a_node_itself_sends_its_heartbeat"],
    "a ticket": [
        f"{TICKETS}::a_ticket_serves_one_purpose_of_a_member_at_one_agent",
        f"{TICKETS}::a_move_ends_when_its_target_leaves_the_cluster",
    ],
    "a ServiceAccount token": [f"{SERVER}/revocation::a_token_ends_with_its_pod_secret_or_account", NODES, NODE_PORTS],
    "an ID token": [f"{E2E}/oidc::users_log_in_at_every_server_while_the_issuer_fails_and_replaces_its_keys"],
    "a bootstrap token": [
        f"{SERVER}/certificates::a_machine_with_a_bootstrap_token_becomes_a_node",
        "compat/integration/tests/node_claims::the_watch_of_a_bootstrap_token_ends_with_its_secret",
    ],
    "a server's certificate": [MEMBERS],
    "a witness's certificate": [
        MEMBERS,
        f"{SERVER}/revocation::an_expired_witness_returns_without_a_quorum_and_nobody_else_gets_its_certificate",
    ],
    "TCP 6443": [f"{SERVER}::strangers_see_health_version_and_the_ca_only"],
    "TCP 6444": [MEMBERS, "apiserver/cluster/src/peers/tests::only_servers_of_the_cluster_get_an_answer"],
    "TCP 10250": [NODE_PORTS],
    "TCP 10256, 10249": [NODE_PORTS],
    "the ports of cluster IPs": [f"{E2E}/services::services_lead_to_containers_on_any_node", PEERS],
    "UDP 5353, while the node holds a VIP that has a name": [
        f"{E2E}/mdns::a_name_follows_its_vip_and_gives_way_to_a_device",
    ],
    "UDP 51820": [IDENTITY, PEERS],
    "the metrics port of an agent, witness or load balancer": [
        "libs/daemon/src/serve::readiness_says_why_and_health_is_another_matter",
        "libs/daemon/src/serve::it_answers_over_the_wire_until_it_is_told_to_end",
    ],
}


def rows() -> Iterator[str]:
    """The first cells of both tables, without their markup."""
    for table in re.findall(r"^\| (?:credential|port) \|.*\n.*\n((?:\|.*\n)+)", PAGE.read_text(encoding="utf-8"), re.M):
        for line in table.splitlines():
            yield re.sub(r"\]\([^)]*\)|[\[`]", "", line.split("|")[1]).strip()


def is_in_test_all(test: str) -> bool:
    """A test that is ignored, or in a module named `long`, does not count."""
    module, function = test.split("::")
    path = Path(f"{module}.rs")
    if not path.exists() or "long" in module.split("/"):
        return False
    source = re.sub(r"^mod long \{.*?^\}", "", path.read_text(encoding="utf-8"), flags=re.M | re.S)
    return re.search(rf"[^\]\s]\s+#\[(tokio::)?test.*\]\s+(async )?fn {function}\(", source) is not None


def problems() -> Iterator[str]:
    found = list(rows())
    for row in found:
        if not TESTS.get(row):
            yield f"{PAGE}: the row {row!r} has no test: write one, and name it in {sys.argv[0]}"
    for row, tests in TESTS.items():
        if row not in found:
            yield f"{sys.argv[0]}: {PAGE} has no row {row!r}"
        yield from (f"{PAGE}: the row {row!r}: test-all has no {test}" for test in tests if not is_in_test_all(test))


if __name__ == "__main__":
    sys.exit("\n".join(problems()) or None)

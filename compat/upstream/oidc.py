"""Gives odd ID tokens to litek8s and to kube-apiserver, with the same AuthenticationConfiguration, and compares users.

Usage: oidc.py LITEK8S UPSTREAM_PROGRAMS
"""

import json
import shutil
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack, suppress
from pathlib import Path

from harness.client import Client, Json, read_kubeconfig, write_kubeconfig
from harness.programs import KUBECTL, run
from harness.servers import Servers, free_ports
from harness.waiting import wait_for

PROVIDER = str(Path(__file__).absolute().parent.parent / "oidc/provider.mjs")
REVIEWS = "/apis/authentication.k8s.io/v1/tokenreviews"
NOW = int(time.time())
MAX_TOKEN = 128 * 1024
ABSENT = "(absent)"
VALID = {"aud": "a", "sub": "1", "email": "j@example.org", "tenant": "home", "iat": NOW, "exp": NOW + 3600}

BY_CLAIMS = {
    "claimValidationRules": [{"claim": "tenant", "requiredValue": "home"}],
    "claimMappings": {
        "username": {"claim": "email", "prefix": "oidc:"},
        "groups": {"claim": "groups", "prefix": ""},
        "uid": {"claim": "sub"},
    },
}
BY_EXPRESSIONS = {
    "claimValidationRules": [
        {"expression": "claims.?email_verified.orValue(true) == true"},
        {"expression": "claims.exp - claims.iat <= 86400", "message": "it lives too long"},
        {"expression": "claims.tenant in ['home', 'work']"},
    ],
    "claimMappings": {
        "username": {"expression": "claims.email.split('@')[0].lowerAscii()"},
        "groups": {"expression": "claims.?groups.orValue([])"},
        "uid": {"expression": "claims.sub"},
        "extra": [
            {"key": "example.org/roles", "valueExpression": "dyn(claims.?realm.roles.orValue([])).map(r, 'r:' + r)"},
            {"key": "example.org/team", "valueExpression": "claims.?realm.?a__dot__b.orValue('')"},
            {"key": "example.org/half", "valueExpression": "has(claims.level) ? string(claims.level / 2.0) : ''"},
        ],
    },
    "userValidationRules": [
        {"expression": "!user.username.startsWith('system:') && user.groups.all(g, g != 'system:masters')"},
        {"expression": "!('r:banned' in user.extra[?'example.org/roles'].orValue([]))"},
    ],
}

# Each claim gets each of these values, and then its own.
ODD: list[Json] = [ABSENT, None, "", "x", 3, True, [], ["x", "", "y"], [1], {}]
CLAIMS: dict[str, list[Json]] = {
    "iss": [],
    "aud": ["b", "A", ["x", "b"], ["a", 1]],
    "sub": [],
    "exp": [NOW - 5, NOW + 3600.5, str(NOW + 3600), NOW + 100_000, -1, "Infinity"],
    "nbf": [NOW + 30, NOW + 3000],
    "iat": [NOW + 3000],
    "jti": [],
    "email": ["J@example.org", "jörg@example.org", "system:admin"],
    "email_verified": [False, "true"],
    "tenant": ["work", ["home"]],
    "groups": [["system:masters"], ["system:authenticated", "x"], "system:unauthenticated", "litek8s:servers"],
    "realm": [{"roles": ["a", "b"]}, {"roles": ["banned"]}, {"a.b": "c"}],
    "level": [0.5],
}
HEADERS: list[Json] = [
    *({"alg": f"{family}{bits}"} for family in ("RS", "PS", "ES", "HS") for bits in (256, 384, 512)),
    *({"kid": kid} for kid in (None, "", "unknown", "own-P-256", 1)),
    {"alg": "none"},
    {"typ": "at+jwt"},
    {"crit": ["x"], "x": 1},
]
# What only litek8s refuses; docs/security/users.md lists the main cases.
STRICTER = {
    "claims: email=''",
    "claims: email=None",
    "claims: sub=None",
    "claims: groups='litek8s:servers'",
    "expressions: groups='litek8s:servers'",
}


def tokens(directory: Path, issuer: str) -> dict[str, str]:
    header, valid = {"alg": "RS256"}, {"iss": issuer, **VALID}
    cases: dict[str, Json] = {
        "valid": ("own", header, valid),
        "longest": ("own", header, {**valid, "padding": "x" * ((MAX_TOKEN - 1024) * 3 // 4)}),
        "issuer with a slash": ("own", header, {**valid, "iss": f"{issuer}/"}),
        "another key under a known ID": ("other", {**header, "kid": "own-rsa"}, valid),
        **{f"header {odd}": ("own", header | odd, valid) for odd in HEADERS},
    }
    for claim, values in CLAIMS.items():
        for value in ODD + values:
            payload = {name: it for name, it in {**valid, claim: value}.items() if it != ABSENT}
            cases[f"{claim}={value!r}"] = ("own", header, payload)
    signed = subprocess.check_output(
        ["node", PROVIDER, "sign", directory], input=json.dumps([*cases.values()]).encode()
    )
    made: dict[str, str] = dict(zip(cases, json.loads(signed), strict=True))
    first, second, third = made["valid"].split(".")
    other = made["sub='x'"].split(".")[1]
    return made | {
        "two parts": f"{first}.{second}",
        "four parts": f"{first}.{second}.{third}.{third}",
        "another payload": f"{first}.{other}.{third}",
    }


def user(client: Client, token: str, *audiences: str) -> Json:
    answer = client.call("POST", REVIEWS, {"spec": {"token": token, "audiences": audiences}})
    assert answer.ok, answer
    return answer.body["status"]["user"] if answer.body["status"].get("authenticated") else None


def differences(theirs: Client, ours: Client, mode: str, cases: dict[str, str]) -> list[str]:
    found, accepted = [], 0
    for name, token in cases.items():
        expected, got = user(theirs, token), user(ours, token)
        accepted += got is not None
        agrees = (expected and not got) if f"{mode}: {name}" in STRICTER else expected == got
        if not agrees:
            found.append(f"{mode}: {name}\n  upstream: {expected}\n  litek8s:  {got}")
    if user(theirs, cases["valid"], "a") != user(ours, cases["valid"], "a"):
        found.append(f"{mode}: a review for another audience than the API server")
    print(f"oidc by {mode}: {len(cases)} tokens, {accepted} accepted, {len(found)} differences")
    return found


def log_in(directory: Path, token: str) -> None:
    """At litek8s, by HTTP/2 and by HTTP/1.1."""
    cluster = read_kubeconfig(directory / "data/admin.kubeconfig")["clusters"][0]["cluster"]
    kubeconfig = write_kubeconfig(directory / "user.kubeconfig", cluster, token)
    run(KUBECTL, f"--kubeconfig={kubeconfig}", "get", "--raw=/api")
    Client(kubeconfig).send("GET", "/api")


def compare(servers: Servers, binary: Path, programs: Path) -> list[str]:
    directory, [port] = servers.directory, free_ports(1)
    url, file = f"https://127.0.0.1:{port}", directory / "authentication.json"

    def await_log(program: str, text: str) -> None:
        wait_for(f"{text!r} from {program}", lambda: text in (directory / f"{program}.log").read_text())

    def configure(rules: Json, **more: str) -> None:
        issuer = {"url": url, "audiences": ["a", "b"], "audienceMatchPolicy": "MatchAny", **more}
        issuer["certificateAuthority"] = (directory / "issuer.crt").read_text()
        kind = {"apiVersion": "apiserver.config.k8s.io/v1", "kind": "AuthenticationConfiguration"}
        file.write_text(json.dumps({**kind, "jwt": [{"issuer": issuer, **rules}]}))

    def await_name(name: str) -> None:
        wait_for(name, lambda: all((user(it, cases["valid"]) or {}).get("username") == name for it in (theirs, ours)))

    servers.start(Path(shutil.which("node") or "node"), PROVIDER, "serve", str(directory), url, "own")
    await_log("node", "listening")
    configure(BY_CLAIMS)
    servers.flags = [f"--authentication-config={file}"]
    theirs, ours = map(Client, servers.both(binary, programs))
    cases = tokens(directory, url)
    await_name("oidc:j@example.org")
    log_in(directory, cases["longest"])
    with suppress(ChildProcessError):
        log_in(directory, cases["email_verified=False"])
    await_log(binary.name, 'source=127.0.0.1 listener="api" suppressed=0 reason="oidc: ')
    # An invalid file changes nothing.
    configure({})
    await_log(binary.name, "failed to reload")
    found = differences(theirs, ours, "claims", cases)
    configure(BY_EXPRESSIONS, discoveryURL=f"{url}/.well-known/oauth-authorization-server")
    await_name("j")
    return found + differences(theirs, ours, "expressions", cases)


def main() -> None:
    with tempfile.TemporaryDirectory() as directory, ExitStack() as cleanup:
        found = compare(Servers(Path(directory), cleanup), Path(sys.argv[1]), Path(sys.argv[2]))
    sys.exit("\n".join(found) or None)


if __name__ == "__main__":
    main()

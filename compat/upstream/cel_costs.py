"""Gives litek8s and kube-apiserver definitions whose rules use every CEL function, and compares which they refuse.

Usage: cel_costs.py LITEK8S UPSTREAM_PROGRAMS

A server shows a rule's cost only as the factor by which it exceeds the budget. So each rule is also sent below lists
of several lengths, which multiply its cost. Version 1.34 lacks `sort`, `slice` and the other extensions for lists in
new definitions; apiserver/cel/src/cost/recorded.json has their costs.
"""

import sys
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

from harness.client import Client, Json
from harness.servers import Servers

DEFINITIONS = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions?dryRun=All"
LENGTHS = (1, 1_000, 10_000_000)
TEXT: Json = {"type": "string"}
FIELDS: Json = {
    "text": TEXT,
    "number": {"type": "integer"},
    "ratio": {"type": "number"},
    "time": TEXT | {"format": "date-time"},
    "wait": TEXT | {"format": "duration"},
    "data": TEXT | {"format": "byte"},
    "texts": {"type": "array", "items": TEXT, "maxItems": 3},
    "numbers": {"type": "array", "items": {"type": "integer"}, "maxItems": 3},
    "either": {"x-kubernetes-int-or-string": True},
    "inner": {"type": "object", "properties": {"number": {"type": "integer"}, "text": TEXT}},
    "weights": {"type": "object", "additionalProperties": {"type": "integer"}, "maxProperties": 3},
    "labels": {"type": "object", "additionalProperties": TEXT, "maxProperties": 3},
}
DATES = "FullYear Month DayOfYear DayOfMonth Date DayOfWeek".split()
CLOCKS = "Hours Minutes Seconds Milliseconds".split()
FORMATS = """dns1123Label dns1123Subdomain dns1035Label qualifiedName dns1123LabelPrefix dns1123SubdomainPrefix
    dns1035LabelPrefix labelValue uri uuid byte date datetime""".split()

# Expressions over `$`, by the type of their result.
NUMBERS = [
    *(f"$.time.get{part}({zone})" for part in DATES + CLOCKS for zone in ("", "$.text")),
    *(f"duration($.text).get{part}()" for part in CLOCKS),
    *(f"{convert}($.{field})" for convert in ("int", "uint", "double") for field in ("text", "number", "ratio")),
    *(f"$.numbers.{method}()" for method in ("size", "sum", "min", "max")),
    *(f"$.numbers.{method}().value()" for method in ("first", "last")),
    *(f"$.{of}.{method}('a')" for of in ("text", "texts") for method in ("indexOf", "lastIndexOf")),
    *(f"quantity($.text).{method}()" for method in ("asInteger", "asApproximateFloat")),
    *(f"semver($.text).{method}()" for method in ("major", "minor", "patch")),
    *"""size($.text) -$.number $.number*2 $.number%2 $.?number.orValue(0) optional.of($.number).value()
    $.?number.or($.numbers[?0]).value() optional.ofNonZeroValue($.number).value() dyn($.number) ip($.text).family()
    cidr($.text).prefixLength() sign(quantity($.text)) quantity($.text).compareTo(quantity('1'))
    [$.?number].unwrapOpt()[0] optional.unwrap([$.?number])[0] [?$.?number][0] {?'a':$.?number}['a']
    ($.time-$.time).getHours() ($.time+$.wait).getHours() ($.wait+$.time).getHours()
    $.numbers.map(n,n)[0] $.numbers.transformMap(i,n,n)[0] $.?number.optMap(n,n).value()
    $.numbers.transformMapEntry(i,n,{n:i})[0] ([]+$.numbers)[0] $.?inner.number.orValue(0) $.inner.?number.value()
    $.?inner.?number.value() $.?inner.value().number $.weights.?a.value() $.weights[?'a'].orValue(0) $.weights.a
    $.?weights['a'].value() $.?numbers[0].value() $.?numbers.orValue([])[0] $.?ratio.orValue(0.0) int($.either)
    $.?inner.optFlatMap(i,i.?number).value() optional.none().orValue($.number) (has($.number)?$.number:0)
    (has($.inner)?$.inner:$.inner).number (has($.numbers)?[]:$.numbers)[0] (has($.weights)?{}:$.weights)['a']
    (has($.number)?optional.none():$.?number).value() [$.inner][0].number {'a':$.inner}.a.number $.either
    $.numbers.filter(n,n>0)[0] $.weights.transformList(k,v,v)[0] $.weights.transformMap(k,v,v)['a']
    $.weights.map(k,$.weights[k]).sum() [$.inner].map(i,i.number).max() ($.numbers+[])[0]""".split(),
]
TIMES = "$.?wait.value() timestamp($.text) duration($.text) $.time-$.time $.time-$.wait $.wait+$.time".split()
TEXTS = [
    *(f"$.text.{method}()" for method in ("lowerAscii", "upperAscii", "trim")),
    *(f"url($.text).get{part}()" for part in ("Scheme", "Host", "Hostname", "Port", "EscapedPath")),
    *(f"string($.{field})" for field in ("text", "number", "ratio", "time", "wait", "data")),
    *(f"$.texts.{method}()" for method in ("min", "max", "join")),
    *"""$.text.charAt(0) $.text.substring(1) $.text.replace('a','b') $.text.find('a') strings.quote($.text)
    '%s'.format([$.text]) string(ip($.text)) string(cidr($.text)) $.?text.orValue('a') $.texts.first().value()
    $.labels['a'] $.labels.a $.labels.?a.value() url($.text).getQuery()['a'][0] $.text.split(',')[0]
    $.?inner.text.value() string($.either) (has($.text)?$.text:'a') ($.text+'a') $.labels.map(k,k)[0]""".split(),
]
LISTS = """
    $.text.split(',',2) $.text.findAll('a') [$.?number].unwrapOpt() optional.unwrap([$.?text]) url($.text).getQuery()
    $.texts.map(t,t) $.numbers.filter(n,n>0) $.labels.transformList(k,v,v)
""".split()
OTHERS = [
    *(f"{test}($.text)" for test in ("bool", "isIP", "isCIDR", "isURL", "isQuantity", "isSemver", "ip.isCanonical")),
    *(f"{parse}($.text)" for parse in ("bytes", "ip", "cidr", "url", "quantity", "semver", "type", "format.named")),
    *(f"$.text.{method}('a')" for method in ("contains", "startsWith", "endsWith", "matches")),
    *(f"ip($.text).is{kind}()" for kind in ("Loopback", "Unspecified", "GlobalUnicast", "LinkLocalUnicast")),
    *(f"sets.{relation}($.texts,['a'])" for relation in ("contains", "equivalent", "intersects")),
    *(f"quantity($.text).{method}(quantity('1'))" for method in ("add", "sub", "isLessThan", "isGreaterThan")),
    *(f"format.{name}()" for name in FORMATS),
    *"""ip($.text).isLinkLocalMulticast() cidr($.text).containsIP('::1') cidr($.text).containsCIDR('::/0')
    cidr($.text).ip() cidr($.text).masked() quantity($.text).isInteger() $.numbers.isSorted() $.?text.hasValue()
    $.?number $.numbers.first() $.texts.last() format.uri().validate('a') matches($.text,'a') semver($.text,true)
    isSemver($.text,true) has($.text) $.numbers.all(n,n>0) $.?text $.?inner.text $.weights
    $.?numbers $.numbers.exists_one(n,n>0) ($.number+1)in[1] $.?weights.a""".split(),
]


def rules() -> Iterator[str]:
    """Both operands are results of the function, so that the cost of the operator depends on their type and size."""
    uses = (
        (NUMBERS, ("==", "<")),
        (TIMES, ("==", "<")),
        (TEXTS, ("==", "<")),
        (LISTS, ("==",)),
        (OTHERS, ("==", "!=")),
    )
    for expressions, operators in uses:
        for expression in expressions:
            left, right = (expression.replace("$", side) for side in ("self.a", "self.b"))
            yield from (f"({left}) {operator} ({right})" for operator in operators)
    yield from (f"{expression.replace('$', 'self.a')}.contains('a')" for expression in TEXTS)
    yield from (f"{expression.replace('$', 'self.a')}.all(x, x == x)" for expression in LISTS)


def verdicts(client: Client, texts: list[str], length: int) -> dict[str, str]:
    """Why each refused rule is refused, below a list of this length."""
    side = {"type": "object", "properties": FIELDS}
    validations = [{"rule": text} for text in texts]
    item = {"type": "object", "properties": {"a": side, "b": side}, "x-kubernetes-validations": validations}
    schema = {"type": "object", "properties": {"spec": {"type": "array", "maxItems": length, "items": item}}}
    version = {"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": schema}}
    names = {"kind": "Thing", "plural": "things"}
    spec = {"group": "example.org", "scope": "Cluster", "names": names, "versions": [version]}
    answer = client.call("POST", DEFINITIONS, {"metadata": {"name": "things.example.org"}, "spec": spec})
    if answer.code not in (201, 422):
        sys.exit(f"the definition got {answer.code}: {answer.body}")
    refused = {}
    for cause in answer.body.get("details", {}).get("causes", []):
        index = cause["field"].partition("x-kubernetes-validations[")[2].partition("]")[0]
        if index and "contributed" not in cause["message"]:
            refused[texts[int(index)]] = cause["message"].partition(" (try")[0]
    return refused


def main() -> None:
    texts = list(rules())
    found: dict[str, str] = {}
    with tempfile.TemporaryDirectory() as directory, ExitStack() as cleanup:
        servers = Servers(Path(directory), cleanup)
        upstream, litek8s = map(Client, servers.both(Path(sys.argv[1]), Path(sys.argv[2])))
        for length in LENGTHS:
            for start in range(0, len(texts), 50):
                batch = texts[start : start + 50]
                theirs, ours = verdicts(upstream, batch, length), verdicts(litek8s, batch, length)
                for text in batch:
                    it, own = theirs.get(text, "accepted"), ours.get(text, "accepted")
                    if it != own:
                        found.setdefault(text, f"{text}, {length} times\n  upstream: {it}\n  litek8s:  {own}")
    print(f"costs of CEL: {len(texts)} rules, {len(found)} differences")
    sys.exit("\n".join(found.values()) or None)


if __name__ == "__main__":
    main()

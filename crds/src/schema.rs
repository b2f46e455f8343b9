//! Schemas that several fields share. Their messages tell a user what is wrong with a value and what to write instead.

use schemars::{Schema, SchemaGenerator, json_schema};

/// The longest address in text, an IPv6 address with an embedded IPv4 address.
const ADDRESS_LENGTH: u32 = 45;

/// `isCIDR` without leading zeros: some CEL implementations read `010.0.0.0/8` as 10.0.0.0/8, others as 8.0.0.0/8.
const STRICT_CIDR: &str = "isCIDR(self) && !self.matches('(^|[.])0[0-9]+[./]|/0[0-9]')";

/// An IP address of either family.
pub(crate) fn ip(_: &mut SchemaGenerator) -> Schema {
    json_schema!({
        "type": "string",
        "minLength": 1,
        "maxLength": ADDRESS_LENGTH,
        "x-kubernetes-validations": [{
            "rule": "isIP(self)",
            "message": "must be an IPv4 or IPv6 address such as 203.0.113.254, without leading zeros",
        }],
    })
}

/// A network of either family in CIDR notation, without host bits.
pub(crate) fn cidr(_: &mut SchemaGenerator) -> Schema {
    json_schema!({
        "type": "string",
        "minLength": 1,
        "maxLength": ADDRESS_LENGTH + 4,
        "x-kubernetes-validations": [
            {
                "rule": STRICT_CIDR,
                "message": "must be a network such as 203.0.113.0/24, without leading zeros",
            },
            {
                "rule": "!isCIDR(self) || cidr(self) == cidr(self).masked()",
                "message": "has bits set after the prefix length",
                "messageExpression":
                    "'has bits set after the prefix length; did you mean %s?'.format([string(cidr(self).masked())])",
            },
        ],
    })
}

/// A timestamp in RFC 3339, as the API writes it.
pub(crate) fn time(_: &mut SchemaGenerator) -> Schema {
    json_schema!({ "type": "string", "format": "date-time" })
}

/// Networks of either family, at most 64.
pub(crate) fn cidrs(generator: &mut SchemaGenerator) -> Schema {
    json_schema!({ "type": "array", "maxItems": 64, "items": cidr(generator) })
}

/// A pool of addresses: at most 64 networks, ranges or single addresses.
pub(crate) fn pool(_: &mut SchemaGenerator) -> Schema {
    json_schema!({
        "type": "array",
        "maxItems": 64,
        "items": {
            "type": "string",
            "minLength": 1,
            "maxLength": 2 * ADDRESS_LENGTH + 1,
            "x-kubernetes-validations": [
                {
                    "rule": "(isIP(self) || isCIDR(self) || (self.split('-').size() == 2 && \
                             self.split('-').all(a, isIP(a)))) && !self.matches('(^|[.-])0[0-9]+([./-]|$)|/0[0-9]')",
                    "message": "must be a network (203.0.113.64/26), a range (203.0.113.100-203.0.113.149) or an \
                                address, without leading zeros",
                },
                {
                    "rule": "!isCIDR(self) || cidr(self) == cidr(self).masked()",
                    "message": "has bits set after the prefix length",
                },
                // CEL cannot compare addresses, so an IPv6 range is left to the controller.
                {
                    "rule": "!self.matches('^([0-9]{1,3}[.]){3}[0-9]{1,3}-([0-9]{1,3}[.]){3}[0-9]{1,3}$') || \
                             [self.replace('-', '.').split('.')].all(b, \
                             ((int(b[0]) * 256 + int(b[1])) * 256 + int(b[2])) * 256 + int(b[3]) <= \
                             ((int(b[4]) * 256 + int(b[5])) * 256 + int(b[6])) * 256 + int(b[7]))",
                    "message": "a range must have its lower address first",
                },
            ],
        },
    })
}

/// An IP address with the prefix length of its network.
pub(crate) fn address_with_prefix(_: &mut SchemaGenerator) -> Schema {
    json_schema!({
        "type": "string",
        "minLength": 1,
        "maxLength": ADDRESS_LENGTH + 4,
        "x-kubernetes-validations": [{
            "rule": STRICT_CIDR,
            "message": "must be an address with its network's prefix length such as 203.0.113.10/24",
        }],
    })
}

/// The name of a network interface: Linux takes 15 bytes without `/` and white space (`dev_valid_name`).
pub(crate) fn interface(_: &mut SchemaGenerator) -> Schema {
    json_schema!({
        "type": "string",
        "minLength": 1,
        "maxLength": 15,
        "x-kubernetes-validations": [{
            "rule": r"self.matches('^[^/:\\s]+$') && self != '.' && self != '..'",
            "message": "must be a valid Linux interface name: at most 15 characters, no '/', ':' or spaces",
        }],
    })
}

/// A packet mark or mask: 32 bits, not 0.
pub(crate) fn mark(_: &mut SchemaGenerator) -> Schema {
    integer(1, u32::MAX.into())
}

/// A route table other than those of the kernel.
pub(crate) fn gateway_table(_: &mut SchemaGenerator) -> Schema {
    let mut schema = integer(1, u32::MAX.into());
    schema.insert(
        "x-kubernetes-validations".to_owned(),
        serde_json::json!([{
            "rule": "self < 253 || self > 255",
            "message": "the tables 253 (default), 254 (main) and 255 (local) belong to the kernel",
        }]),
    );
    schema
}

/// The number of a route table. The numbers of the kernel's own tables are skipped when tables are assigned.
pub(crate) fn table(_: &mut SchemaGenerator) -> Schema {
    integer(1, u32::MAX.into())
}

/// The priority of a policy rule between those of the tables `local` (0) and `main` (32766).
pub(crate) fn priority(_: &mut SchemaGenerator) -> Schema {
    integer(1, 32_765)
}

/// Seconds that end before a silent node's addresses expire, and before Kubernetes finds it not ready.
pub(crate) fn failover_timeout(_: &mut SchemaGenerator) -> Schema {
    integer(1, 30)
}

/// A count of at least 1.
pub(crate) fn count(_: &mut SchemaGenerator) -> Schema {
    integer(1, u32::MAX.into())
}

/// A duration in seconds, at most a day.
pub(crate) fn seconds(_: &mut SchemaGenerator) -> Schema {
    integer(0, 86_400)
}

/// The name of an object.
pub(crate) fn name(_: &mut SchemaGenerator) -> Schema {
    json_schema!({ "type": "string", "minLength": 1, "maxLength": 253 })
}

/// Conditions like `metav1.Condition`, one for each type.
pub(crate) fn conditions(_: &mut SchemaGenerator) -> Schema {
    json_schema!({
        "type": "array",
        "x-kubernetes-list-type": "map",
        "x-kubernetes-list-map-keys": ["type"],
        "items": {
            "type": "object",
            "required": ["type", "status", "lastTransitionTime", "reason", "message"],
            "properties": {
                "type": {
                    "type": "string",
                    "maxLength": 316,
                    "description": "The type of the condition, in CamelCase.",
                },
                "status": {
                    "type": "string",
                    "enum": ["True", "False", "Unknown"],
                    "description": "Whether the condition holds.",
                },
                "observedGeneration": {
                    "type": "integer",
                    "format": "int64",
                    "minimum": 0,
                    "description": "The metadata.generation that the condition describes.",
                },
                "lastTransitionTime": {
                    "type": "string",
                    "format": "date-time",
                    "description": "When the status last changed.",
                },
                "reason": {
                    "type": "string",
                    "minLength": 1,
                    "maxLength": 1024,
                    "pattern": "^[A-Za-z]([A-Za-z0-9_,:]*[A-Za-z0-9_])?$",
                    "description": "The reason for the status, in CamelCase.",
                },
                "message": {
                    "type": "string",
                    "maxLength": 32768,
                    "description": "A human-readable explanation.",
                },
            },
        },
    })
}

fn integer(minimum: i64, maximum: i64) -> Schema {
    json_schema!({ "type": "integer", "format": "int64", "minimum": minimum, "maximum": maximum })
}

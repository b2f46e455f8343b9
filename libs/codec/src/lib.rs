//! The JSON decoders and encoders of the built-in kinds, compiled once for all crates.
//!
//! serde's code is generic, so it is compiled in each crate that calls it, and again for each kind of input: a megabyte
//! for a Pod. Here every input becomes a string, and the kinds that several crates read are instantiated. rustc links to
//! these instances instead of making its own: always for [`decode`], and below optimisation level 2 also for what kube's
//! `Api` calls. Any other type works too, and is compiled in the caller.

use std::hint::black_box;

use k8s_openapi::api::{coordination, core, discovery, networking, storage};
use serde::de::{DeserializeOwned, Error};
use serde_json::{Result, Value};

/// Decodes an object.
///
/// # Errors
/// When `json` is no `K`.
#[inline(never)]
pub fn decode<K: DeserializeOwned>(json: &str) -> Result<K> {
    serde_json::from_str(json)
}

/// [`decode`] for bytes.
///
/// # Errors
/// When `json` is no `K` in UTF-8.
pub fn decode_slice<K: DeserializeOwned>(json: &[u8]) -> Result<K> {
    decode(str::from_utf8(json).map_err(serde_json::Error::custom)?)
}

/// [`decode`] for a value, by way of its text.
///
/// # Errors
/// When `value` is no `K`.
pub fn decode_value<K: DeserializeOwned>(value: &Value) -> Result<K> {
    decode(&value.to_string())
}

/// Has the compiler emit the instances. Nothing calls it, so the linker drops those that no crate uses.
#[doc(hidden)]
#[inline(never)]
pub fn instantiate() {
    macro_rules! instances {
        ($function:ident: $($kind:ty),*) => { $(black_box($function::<$kind> as fn(_) -> _);)* };
    }
    use core::v1::{
        ConfigMap, Namespace, Node, PersistentVolume, PersistentVolumeClaim, Pod, PodSpec, Secret, Service,
    };
    use serde_json::to_vec;

    instances!(decode: ConfigMap, Namespace, Node, PersistentVolume, PersistentVolumeClaim, Pod, PodSpec, Secret, Service);
    instances!(decode: coordination::v1::Lease, discovery::v1::EndpointSlice);
    instances!(decode: networking::v1::NetworkPolicy, networking::v1::ServiceCIDR);
    instances!(decode: storage::v1::CSINode, storage::v1::StorageClass, storage::v1::VolumeAttachment);
    instances!(to_vec: Node, PersistentVolume, Pod);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_input_gives_what_serde_gives() {
        let value =
            serde_json::json!({"metadata": {"name": "a\"ü"}, "spec": {"containers": [{"name": "c"}]}});
        let expected: core::v1::Pod = serde_json::from_value(value.clone()).unwrap();
        assert_eq!(expected, decode_value(&value).unwrap());
        assert_eq!(expected, decode_slice(value.to_string().as_bytes()).unwrap());
        assert!(decode_slice::<core::v1::Pod>(b"{\"metadata\": {\"name\": \"\xff\"}}").is_err());
    }
}

//! Quantities as integers, rounded up as apimachinery's `Value` and `MilliValue` round them.
//!
//! A quantity too large for an `i64` saturates, so that a request of `1e999` fits nowhere. Text that is no quantity,
//! which the API server does not store, counts as zero.

use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

/// A quantity in thousandths: `1.5` is 1500.
pub fn millis(quantity: &Quantity) -> i64 {
    scaled(&quantity.0, 1_000_000)
}

/// A quantity in whole units: `1Ki` is 1024, `100m` is 1.
pub fn units(quantity: &Quantity) -> i64 {
    scaled(&quantity.0, 1_000_000_000)
}

fn scaled(text: &str, nanos_per_step: u128) -> i64 {
    let magnitude = match litek8s_reconcile::quantity::nanos(text) {
        Some(nanos) => i64::try_from(nanos.unsigned_abs().div_ceil(nanos_per_step)).unwrap_or(i64::MAX),
        None if litek8s_reconcile::quantity::is_quantity(text) => i64::MAX,
        None => 0,
    };
    if text.starts_with('-') { -magnitude } else { magnitude }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantities_round_up_and_saturate() {
        let cases = [
            ("1.5", 1500, 2),
            ("100m", 100, 1),
            ("1u", 1, 1),
            ("1Ki", 1_024_000, 1024),
            ("0", 0, 0),
            ("-1500m", -1500, -2),
            ("1Ei", i64::MAX, 1 << 60),
            ("1e999", i64::MAX, i64::MAX),
            ("much", 0, 0),
        ];
        for (text, in_millis, in_units) in cases {
            let quantity = Quantity(text.to_owned());
            assert_eq!((millis(&quantity), units(&quantity)), (in_millis, in_units), "{text}");
        }
    }
}

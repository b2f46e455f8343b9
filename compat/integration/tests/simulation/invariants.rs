//! Properties that hold in every simulated world, each in its own file.

#[path = "invariants/agreement.rs"]
pub(crate) mod agreement;
#[path = "invariants/best.rs"]
pub(crate) mod best;
#[path = "invariants/flapping.rs"]
pub(crate) mod flapping;
#[path = "invariants/loops.rs"]
pub(crate) mod loops;
#[path = "invariants/punched.rs"]
pub(crate) mod punched;
#[path = "invariants/silence.rs"]
pub(crate) mod silence;
#[path = "invariants/undisturbed.rs"]
pub(crate) mod undisturbed;
#[path = "invariants/view.rs"]
pub(crate) mod view;

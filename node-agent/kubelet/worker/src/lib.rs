//! The life cycle of a pod as a pure state machine: spec, containers and time in, actions and status out.

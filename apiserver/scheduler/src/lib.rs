//! The scheduler as pure code: queue, filters, scores, preemption.

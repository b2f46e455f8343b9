//! CEL as Kubernetes has it: compilation, cost and evaluation.

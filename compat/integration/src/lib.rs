//! Only `tests/`, each of which needs crates that must not depend on each other. As a dev-dependency of the server, the
//! agent would have the server's tests rebuilt after every edit of the kubelet.

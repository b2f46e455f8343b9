//! The API client that the components of an agent share: connections, watches, Node status, events.

//! The images of a node: pulls, imports, unpacked layers, garbage collection.

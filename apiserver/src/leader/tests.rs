//! The controllers through the API of a running server.

mod executor;
mod governance;
mod network;
mod server;

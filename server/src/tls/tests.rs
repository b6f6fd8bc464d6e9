//! Settings, stores and handshakes in memory.

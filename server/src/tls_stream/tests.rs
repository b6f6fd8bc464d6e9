//! TLS streams on the simulated network.

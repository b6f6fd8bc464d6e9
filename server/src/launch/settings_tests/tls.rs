//! Listeners with TLS, and the broker's own connections as their clients.

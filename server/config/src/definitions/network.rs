//! Listeners, sockets and connections.

use super::*;

definitions! {
    "listeners" List "PLAINTEXT://127.0.0.1:9092" [Any] High supported
        "Addresses that the broker listens on, as a comma-separated list of `NAME://host:port`. An empty host means all interfaces.";
    "advertised.listeners" List null [Any] High supported
        "Addresses that clients use to connect, if they differ from `listeners`.";
    "listener.security.protocol.map" String "SASL_SSL:SASL_SSL,PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_PLAINTEXT:SASL_PLAINTEXT" [Any] Low supported
        "Security protocol of each listener name.";
    "inter.broker.listener.name" String null [Any] Medium cluster SINGLE_BROKER
        "Name of the listener for connections between brokers.";
    "security.inter.broker.protocol" String "PLAINTEXT" [OneOf(&["PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"])] Medium cluster SINGLE_BROKER
        "Security protocol between brokers.";
    "socket.request.max.bytes" Int "104857600" [AtLeast(1)] High supported
        "Maximum size of a request. The broker closes connections that send a larger one.";
    "socket.send.buffer.bytes" Int "102400" [Any] High supported
        "Size of the socket send buffer (SO_SNDBUF). -1 uses the operating system's default.";
    "socket.receive.buffer.bytes" Int "102400" [Any] High supported
        "Size of the socket receive buffer (SO_RCVBUF). -1 uses the operating system's default.";
    "socket.listen.backlog.size" Int "50" [AtLeast(1)] Medium supported
        "Maximum number of connections that wait to be accepted. Unless this is set, the broker allows 4,096.";
    "socket.connection.setup.timeout.ms" Long "10000" [Any] Medium cluster SINGLE_BROKER
        "Timeout for connecting to another broker or a controller. Unless this is set, a broker tries the next controller after 2 seconds.";
    "socket.connection.setup.timeout.max.ms" Long "30000" [Any] Medium ignored SETUP
        "Maximum timeout for connecting to another broker.";
    "connections.max.idle.ms" Long "600000" [Any] Medium supported
        "How long a connection may be idle before the broker closes it.";
    "connection.failed.authentication.delay.ms" Int "100" [AtLeast(0)] Low supported
        "How long the broker delays closing a connection after a failed authentication.";
    "connections.max.reauth.ms" Long "0" [Any] Medium supported
        "How long an authenticated connection may be used before the client has to authenticate again.";
    "max.connections" Int "2147483647" [AtLeast(0)] Medium supported
        "Maximum number of connections. Unless it is set, a broker allows one for each 96 KiB of its machine or container. A listener can have an additional limit, with its prefix. If there are several listeners, only that applies to the one between brokers, which also has a reserve of file descriptors.";
    "max.connections.per.ip" Int "2147483647" [AtLeast(0)] Medium supported
        "Maximum number of connections per client IP address.";
    "max.connections.per.ip.overrides" String "" [Any] Medium supported
        "Exceptions from `max.connections.per.ip`, as a comma-separated list of `host:count`.";
    "max.connection.creation.rate" Int "2147483647" [AtLeast(0)] Medium supported
        "Maximum number of new connections per second.";
    "queued.max.requests" Int "500" [AtLeast(1)] High ignored IN_FLIGHT
        "Maximum number of requests that wait for Kafka's request threads.";
    "queued.max.request.bytes" Long "-1" [Any] Medium supported
        "Maximum total size of the requests in flight. -1 uses a quarter of `millrace.memory.bytes`.";
}

//! Settings of the web console.

use super::*;

definitions! {
    "millrace.console.enable" Boolean "true" [Any] Medium supported
        "Whether the admin port serves the web console at `/console/`. A broker without it does not record its clients and their traffic, but the consoles of other brokers still reach its partitions and groups.";
    "millrace.console.read.only" Boolean "false" [Any] Medium supported
        "Whether this broker's console refuses every change, whatever the ACLs allow.";
    "millrace.console.hide.record.contents" Boolean "false" [Any] Medium supported
        "Whether this broker's console withholds the keys, values and headers of records.";
    "millrace.console.remote.access" Boolean "false" [Any] Medium supported
        "Whether other machines can use the console, at the addresses where they can reach its listener. A published port of a container needs this too. If there is a login, or the listener uses TLS, they also need `millrace.admin.tls`.";
    "millrace.console.allowed.hosts" List "" [DistinctList] Low supported
        "With remote access, the host names under which browsers may open the console, besides `localhost`, IP addresses and the names in `advertised.listeners`. Refusing other names prevents DNS rebinding.";
    "millrace.console.admin.users" List "" [DistinctList] Low supported
        "The names from `millrace.admin.users` that may use a console without a login of its own, or `*` for all clients that the admin port accepts. They act as `User:ANONYMOUS`. The others can read only the metrics.";
    "millrace.console.listener.name" String null [Any] Low supported
        "The listener whose login the console uses. If any listener authenticates its clients, the default is one with SASL, preferably not the one between brokers. With a listener without authentication, everybody is `User:ANONYMOUS`.";
    "millrace.console.sample.interval.ms" Int "10000" [Between(100, 60_000)] Low supported
        "Time between two samples of the cluster for the lists and charts of the console.";
    "millrace.console.schema.registry.url" String null [Any] Low supported
        "Address of a schema registry with Confluent's API, with which the console decodes Avro, Protobuf and JSON Schema.";
    "millrace.console.schema.registry.credentials" Password null [Any] Low supported
        "`name:password` for HTTP Basic authentication with the schema registry.";
    "millrace.console.schema.registry.ca.location" String null [Any] Low supported
        "A PEM file with the certificates to trust for the schema registry. By default, those of the operating system are trusted.";
}

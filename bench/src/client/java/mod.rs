//! Generates the load with the Java producer and consumer of Apache Kafka. Each run starts a JVM with `JavaLoad.java`.

mod arguments;
mod driver;
mod event;
mod process;

pub use driver::Driver;

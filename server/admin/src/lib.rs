//! The administration of clusters that millrace-tools and the console share. It sends Kafka requests, and prints nothing.
//!
//! This library is internal, and may change in any release (`docs/reference/rust-api.md`).
#![expect(missing_docs, reason = "an internal item has a comment only if its name is not enough")]

#[cfg_attr(doc, doc(hidden))]
pub mod acls;
#[cfg_attr(doc, doc(hidden))]
pub mod admin;
#[cfg_attr(doc, doc(hidden))]
pub mod broker_dirs;
#[cfg_attr(doc, doc(hidden))]
pub mod configs;
#[cfg_attr(doc, doc(hidden))]
pub mod credentials;
#[cfg_attr(doc, doc(hidden))]
pub mod error;
#[cfg_attr(doc, doc(hidden))]
pub mod fan_out;
#[cfg_attr(doc, doc(hidden))]
pub mod findings;
#[cfg_attr(doc, doc(hidden))]
pub mod groups;
#[cfg_attr(doc, doc(hidden))]
pub mod health;
#[cfg_attr(doc, doc(hidden))]
pub mod mirrors;
#[cfg_attr(doc, doc(hidden))]
pub mod quorum;
#[cfg_attr(doc, doc(hidden))]
pub mod quotas;
#[cfg_attr(doc, doc(hidden))]
pub mod reassignment;
#[cfg_attr(doc, doc(hidden))]
pub mod rebalance;
#[cfg_attr(doc, doc(hidden))]
pub mod reset;
#[cfg_attr(doc, doc(hidden))]
pub mod survey;
#[cfg_attr(doc, doc(hidden))]
pub mod text;
#[cfg_attr(doc, doc(hidden))]
pub mod transactions;

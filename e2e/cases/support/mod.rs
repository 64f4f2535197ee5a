//! Setups that the cases of several subjects share.

pub(crate) mod lab;
pub(crate) mod memory;
pub(crate) mod neighbours;
pub(crate) mod operator;
pub(crate) mod plain_cluster;
pub(crate) mod planned;
pub(crate) mod remedy;
pub(crate) mod tenants;
pub(crate) mod versions;

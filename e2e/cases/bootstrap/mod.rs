//! How an etcd cluster begins and ends: bootstrap, adoption, the identity of its members, deletion.

mod absence;
mod adoption;
mod deletion;
mod identity;
mod kubeadm;
mod layouts;
mod partition;
mod recreation;

use quorate_harness::case::Cases;

pub(crate) const CASES: &[Cases] = &[
    absence::CASES,
    adoption::CASES,
    deletion::CASES,
    identity::CASES,
    kubeadm::CASES,
    layouts::CASES,
    partition::CASES,
    recreation::CASES,
];

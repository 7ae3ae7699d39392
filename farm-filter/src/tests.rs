//! `dealing` needs nothing. The others need root, and run in network namespaces of their own.

mod agreement;
mod corpus;
mod dealing;
mod lifecycle;
mod network;
mod reference;
mod serving;

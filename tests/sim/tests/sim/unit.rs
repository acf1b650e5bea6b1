//! Unit tests of the simulator. Inside the library they would compile the whole cluster a second time.

mod archives;
mod cli;
mod clock;
mod items;
mod names;
mod network;
mod operator;
mod oracle;
mod routes;
mod split_requests;
mod swarm;
mod tables;
mod transactions;
mod transport;
mod watch;

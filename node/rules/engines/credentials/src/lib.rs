//! Shared code for engines that create or rotate credentials.

pub mod aws_schedule;
pub mod connection;
pub mod consumers;
pub mod dynamic_user;
pub mod followers;
pub mod memo;
pub mod named;
pub mod null_if_empty;
pub mod password;
pub mod records;
pub mod schedule;
pub mod username;

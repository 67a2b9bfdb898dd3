//! Background tasks: the driver of the consensus state machine, and the checks that feed it.

pub(crate) mod clock_check;
pub(crate) mod driver;
pub(crate) mod epoch_actions;
pub(crate) mod leader_check;
pub(crate) mod ping;
pub(crate) mod situation;
pub(crate) mod successor;

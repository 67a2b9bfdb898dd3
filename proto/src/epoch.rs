//! Accessors for the messages about epochs. In these messages, an absent epoch means the cluster's first
//! epoch.

use crate::peer::{Departure, Epoch, EpochRecord, Promotion, Standing};

impl Promotion {
    /// The epoch that this promotion begins.
    pub fn epoch(&self) -> Epoch {
        self.epoch.unwrap_or_default()
    }

    /// The index of the last log entry that the promoted site takes over from the old one.
    pub fn cut_index(&self) -> u64 {
        self.cut.map_or(0, |cut| cut.index)
    }
}

impl Standing {
    /// The last epoch that the node has entered.
    pub fn epoch(&self) -> Epoch {
        self.epoch.unwrap_or_default()
    }
}

impl EpochRecord {
    /// The latest epoch that the node knows to be committed. The node must never go back to an earlier epoch.
    pub fn last_committed(&self) -> Epoch {
        // A node that had to set its data aside has a `departure`. It may rejoin only the epoch that is named
        // there, or a later one.
        if let Some(next) = self.departure.as_ref().and_then(|departure| departure.epoch) {
            return next;
        }
        if self.committed
            && let Some(own) = self.epoch
        {
            return own;
        }

        // Fall back to the last committed epoch that came before the node's promotion.
        let history = self.promotion.as_ref().and_then(|promotion| promotion.history.as_ref());
        history.and_then(|history| history.committed.last()?.epoch).unwrap_or_default()
    }
}

impl Departure {
    /// Why the node must set its data aside, as a part of a message.
    pub fn reason(&self) -> String {
        match &self.promotion {
            Some(promotion) => format!("the zone {} was promoted without it", promotion.zone),
            None => "the promotion in which it took part was given up".to_owned(),
        }
    }
}

//! Visits on the store in memory, with lost replies.

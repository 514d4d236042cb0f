//! Decides which loop runs a task. Loads are busy shares of time, in percent.

/// A loop above this load takes no new tasks, and gives some away.
const FULL: u32 = 70;

/// Two loops become one if their loads add up to less. The distance from [`FULL`] keeps tasks from swinging.
const LIGHT: u32 = 55;

/// Tasks that a loop gives to another.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Shift {
    pub(crate) to: usize,
    pub(crate) tasks: u32,
    /// Their expected load.
    pub(crate) load: u32,
}

fn lightest(loads: &[u32]) -> Option<usize> {
    (0..loads.len()).min_by_key(|index| loads[*index])
}

/// The loop for a new task.
pub(crate) fn place(loads: &[u32]) -> Option<usize> {
    loads.iter().position(|load| *load < FULL).or_else(|| lightest(loads))
}

/// The move, if any, for the loop `from`, whose load came from `active` tasks.
pub(crate) fn shift(loads: &[u32], from: usize, active: u32) -> Option<Shift> {
    let load = loads[from];
    let (to, tasks) = if load > FULL {
        // Rounding up would move a lone task from loop to loop.
        let evens_out = |other: u32| (load.saturating_sub(other) + load / 8) * active / (2 * load);
        let has_room = loads.iter().position(|other| *other < LIGHT && evens_out(*other) > 0);
        let to = has_room.or_else(|| lightest(loads).filter(|to| loads[*to] + (FULL - LIGHT) < load))?;
        (to, evens_out(loads[to]))
    } else {
        (loads[..from].iter().position(|other| other + load < LIGHT)?, active)
    };
    (tasks > 0).then(|| Shift { to, tasks, load: load * tasks / active })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loops_fill_in_order() {
        assert_eq!(place(&[60, 0, 0]), Some(0));
        assert_eq!(place(&[80, 30, 0]), Some(1));
        assert_eq!(place(&[90, 80, 95]), Some(1));
        assert_eq!(place(&[]), None);
    }

    #[test]
    fn tasks_spread_under_load_and_gather_without() {
        let moved = |loads: &[u32], from, active| shift(loads, from, active).map(|s| (s.to, s.tasks));
        assert_eq!(moved(&[100, 0, 0], 0, 8), Some((1, 4)));
        assert_eq!(moved(&[100, 3], 0, 2), Some((1, 1)));
        assert_eq!(moved(&[100, 0], 0, 1), None, "a lone task gains nothing");
        assert_eq!(moved(&[100, 95], 0, 500), None, "both are full");
        assert_eq!(moved(&[40, 40], 1, 4), None);
        assert_eq!(moved(&[20, 20], 1, 4), Some((0, 4)));
        assert_eq!(moved(&[20, 0], 1, 0), None);
    }
}

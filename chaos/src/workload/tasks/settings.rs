//! How large tasks are: what users put into them beside the command. Most put in little, some a configuration, and now and then
//! one a whole file.

use proto::v1::Environment;
use proto::v1::environment::Variable;

use crate::random::Random;

/// Bytes of a variable at most: no program is started with a longer one.
const VARIABLE_BYTES_MAX: usize = 100_000;

/// Of so many tasks in a hundred the settings have at least and below so many bytes.
const SIZES: [(usize, usize, usize); 4] = [
    (70, 0, 1),
    (20, 100, 5_000),
    (8, 10_000, 100_000),
    (2, 200_000, 700_000),
];

/// The settings of a task, as variables of its environment; `None` for most.
pub(super) fn of(seed: u64, task: &str) -> Option<Environment> {
    let mut draw = Random::named(seed, task);
    let (_, from, to) = SIZES[draw.weighted(&SIZES.map(|(weight, _, _)| weight))];
    let bytes = from + draw.below(to - from);
    let lengths = (0..bytes).step_by(VARIABLE_BYTES_MAX);
    let variables = lengths.enumerate().map(|(number, start)| Variable {
        name: format!("SETTINGS_{number}"),
        value: Some("x".repeat(VARIABLE_BYTES_MAX.min(bytes - start))),
        ..Variable::default()
    });
    (bytes > 0).then(|| Environment {
        variables: variables.collect(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn most_tasks_are_small_a_few_large_and_the_same_seed_gives_the_same() {
        let bytes = |task: usize| {
            let settings = of(7, &format!("t{task}"));
            let variables = settings.map(|settings| settings.variables).unwrap_or_default();
            assert!(
                variables
                    .iter()
                    .all(|variable| variable.value().len() <= VARIABLE_BYTES_MAX)
            );
            variables.iter().map(|variable| variable.value().len()).sum::<usize>()
        };
        let drawn: Vec<usize> = (0..1000).map(bytes).collect();
        assert_eq!(drawn, (0..1000).map(bytes).collect::<Vec<_>>());
        let share = |from: usize, to: usize| drawn.iter().filter(|bytes| (from..to).contains(bytes)).count();
        assert!(
            share(0, 1) > 600 && share(100, 5_000) > 100 && share(10_000, 100_000) > 40 && share(200_000, 700_000) > 5
        );
    }
}

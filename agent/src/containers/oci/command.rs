//! The arguments and environment of a process, from its task and its image.

use std::collections::BTreeMap;

use crate::containers::images::ImageConfig;
use crate::spec::ProcessSpec;
use crate::spec::container::ContainerSpec;

/// The variables of `spec` over `defaults`, of which later ones take precedence.
pub(crate) fn environment<'a>(defaults: impl Iterator<Item = &'a str>, spec: &'a ProcessSpec) -> Vec<String> {
    let mut variables: BTreeMap<&str, &str> = defaults.filter_map(|variable| variable.split_once('=')).collect();
    variables.extend(
        spec.environment
            .iter()
            .map(|(name, value)| (name.as_str(), value.as_str())),
    );
    variables
        .iter()
        .map(|(name, value)| format!("{name}={value}"))
        .collect()
}

/// A command that ignores the image. OCI runtimes cannot make `argv[0]` differ from the program.
pub(crate) fn own_arguments(spec: &ProcessSpec) -> Result<Vec<String>, String> {
    match (spec.shell, spec.value.clone()) {
        (true, Some(text)) => Ok(vec!["/bin/sh".into(), "-c".into(), text]),
        (true, None) => Err("Shell specified but no command value provided".into()),
        (false, Some(program)) => Ok([program]
            .into_iter()
            .chain(spec.arguments.iter().skip(1).cloned())
            .collect()),
        (false, None) => Err("Executable is not specified".into()),
    }
}

/// The command of the first process. For Docker, `value` is an argument of the entrypoint; for Mesos, it replaces it.
pub(super) fn arguments(
    spec: &ProcessSpec,
    container: &ContainerSpec,
    image: &ImageConfig,
) -> Result<Vec<String>, String> {
    if spec.shell || spec.value.is_some() && !container.is_docker {
        return own_arguments(spec);
    }
    let given: Vec<String> = spec
        .value
        .iter()
        .filter(|value| !value.is_empty())
        .chain(&spec.arguments)
        .cloned()
        .collect();
    let keeps_program = !container.is_docker && !container.replaces_cmd && image.entrypoint.is_empty();
    let (fixed, default): (&[String], &[String]) = match &container.entrypoint {
        Some(program) if program.is_empty() => (&[], &[]),
        Some(program) => (std::slice::from_ref(program), &[]),
        None if keeps_program => image.cmd.split_at(image.cmd.len().min(1)),
        None => (&image.entrypoint, &image.cmd),
    };
    let all = [fixed, if given.is_empty() { default } else { &given }].concat();
    Some(all)
        .filter(|all| !all.is_empty())
        .ok_or_else(|| "neither the image nor the task specifies a command".into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_container_type_has_its_rules_for_commands() {
        let words = |text: &str| text.split_whitespace().map(str::to_owned).collect::<Vec<_>>();
        for (entrypoint, value, given, docker, mesos) in [
            ("e", None, "", "e c d", "e c d"),
            ("e", None, "a b", "e a b", "e a b"),
            ("e", Some("v"), "a b", "e v a b", "v b"),
            ("", None, "", "c d", "c d"),
            ("", None, "a b", "a b", "c a b"),
        ] {
            let image = ImageConfig {
                entrypoint: words(entrypoint),
                cmd: words("c d"),
                ..Default::default()
            };
            let spec = ProcessSpec {
                value: value.map(str::to_owned),
                arguments: words(given),
                ..ProcessSpec::for_tests()
            };
            let of = |is_docker| {
                arguments(
                    &spec,
                    &ContainerSpec {
                        is_docker,
                        ..Default::default()
                    },
                    &image,
                )
                .unwrap()
            };
            assert_eq!((of(true), of(false)), (words(docker), words(mesos)));
        }
    }
}

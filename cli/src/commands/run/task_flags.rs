//! The flags that describe the tasks of `mesoraft run`.

use std::collections::BTreeMap;

use anyhow::{anyhow, ensure};
use command_framework::TaskSpec;
use master_core::resources::{Resources, THOUSANDTHS_PER_UNIT};

use crate::commands::attribute;

#[derive(Debug, clap::Args)]
pub(super) struct TaskFlags {
    /// Program and its arguments; a single argument is run as a shell command [default: the program of --image]
    #[arg(
        last = true,
        value_name = "COMMAND",
        required_unless_present_any = ["command", "image"],
        conflicts_with = "command"
    )]
    arguments: Vec<String>,

    /// Shell command to run, instead of the arguments after --
    #[arg(long = "command", value_name = "COMMAND")]
    command: Option<String>,

    /// Resources for each task
    #[arg(long = "resources", value_name = "RESOURCES", default_value = "cpus:0.1;mem:32")]
    resources: String,

    /// GPUs for each task, in addition to --resources
    #[arg(long = "gpus", value_name = "N")]
    gpus: Option<u16>,

    /// Free ports for each task, passed as $PORT0, $PORT1 and so on [default: 1 if the command mentions $PORT0]
    #[arg(long = "ports", value_name = "N", value_parser = clap::value_parser!(u16).range(..=100))]
    ports: Option<u16>,

    /// Environment variable for the tasks; without a value, it is copied from this environment. Can be repeated
    #[arg(short = 'e', long = "env", value_name = "NAME[=VALUE]", value_parser = variable)]
    environment: Vec<(String, String)>,

    /// Use only agents with all of these attributes, such as rack:r1;os:linux, hostname:node7 or @region:east;@zone:a
    #[arg(long = "attributes", value_name = "ATTRIBUTES", value_delimiter = ';', value_parser = attribute)]
    attributes: Vec<(String, String)>,

    /// Container image, as name[:tag]; an agent pulls it with containerd, or takes it from its --image_dir [default:
    /// the host's file system]
    #[arg(long = "image", value_name = "IMAGE")]
    image: Option<String>,

    /// User as which the tasks run [default: the current user]
    #[arg(long = "user", value_name = "USER", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    user: Option<String>,
}

impl TaskFlags {
    /// What all instances have in common; the id is empty.
    pub(super) fn spec(&self, name: &str) -> anyhow::Result<TaskSpec> {
        let text = &self.resources;
        let mut resources =
            Resources::parse_flag(text, "*").map_err(|error| anyhow!("--resources='{text}': {error}"))?;
        ensure!(
            !resources.is_empty(),
            "--resources='{text}': a task needs resources, for example cpus:0.1;mem:32"
        );
        if let Some(gpus @ 1..) = self.gpus {
            resources.add(&Resources::from_scalars(&[(
                "gpus",
                i64::from(gpus) * THOUSANDTHS_PER_UNIT,
            )]));
        }
        let command: Vec<String> = self.command.iter().chain(&self.arguments).cloned().collect();
        let environment: BTreeMap<String, String> = self.environment.iter().cloned().collect();
        let needs_port = !environment.contains_key("PORT0")
            && command
                .iter()
                .any(|word| word.contains("$PORT0") || word.contains("${PORT0}"));
        let mut task = TaskSpec::new(String::new(), command, resources);
        task.name = Some(name.to_owned());
        task.environment = environment;
        task.ports = self.ports.map_or(usize::from(needs_port), usize::from);
        task.attributes.clone_from(&self.attributes);
        task.image.clone_from(&self.image);
        task.user.clone_from(&self.user);
        Ok(task)
    }
}

fn variable(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some(("", _)) => Err("the name is empty".to_owned()),
        Some((name, value)) => Ok((name.to_owned(), value.to_owned())),
        None => Ok((text.to_owned(), std::env::var(text).map_err(|error| error.to_string())?)),
    }
}

//! Attributes for the flags that follow Mesos's conventions, so that the field alone names them.

use clap::builder::BoolishValueParser;
use clap::{Arg, ArgAction};

pub(crate) trait Declaration {
    /// `#[arg(long, setting = "N")] a_b` is `--a_b=N`, and the variable `MESOS_A_B`.
    fn setting(self, value_name: &'static str) -> Self;

    /// A boolean setting with this default, which is true if it is given without a value.
    fn switch(self, default: bool) -> Self;
}

impl Declaration for Arg {
    fn setting(self, value_name: &'static str) -> Self {
        let name = self.get_id().to_string();
        let variable = format!("MESOS_{}", name.to_uppercase());
        self.long(name).env(variable).value_name(value_name)
    }

    fn switch(self, default: bool) -> Self {
        self.setting("BOOL")
            .required(false)
            .action(ArgAction::Set)
            .num_args(0..=1)
            .require_equals(true)
            .default_missing_value("true")
            .default_value(default.to_string())
            .value_parser(BoolishValueParser::new())
    }
}

//! CommandInfo: its environment.

use proto::v1::{self, environment::variable::Type};

pub(super) fn command(info: &v1::CommandInfo) -> Result<(), String> {
    let variables = info
        .environment
        .as_ref()
        .map(|environment| environment.variables.as_slice());
    for variable in variables.unwrap_or_default() {
        let name = &variable.name;
        let must = |kind: &str, what: &str| Err(format!("Environment variable '{name}' of type '{kind}' must {what}"));
        match variable.r#type() {
            Type::Value if variable.secret.is_some() => return must("VALUE", "not have a secret set"),
            Type::Value if variable.value.is_none() => return must("VALUE", "have a value set"),
            Type::Secret if variable.value.is_some() => return must("SECRET", "not have a value set"),
            Type::Secret if variable.secret.is_none() => return must("SECRET", "have a secret set"),
            Type::Secret => variable
                .secret
                .iter()
                .try_for_each(secret)
                .map_err(|why| format!("Environment variable '{name}' specifies {why}"))?,
            Type::Value => {}
            Type::Unknown => return Err("Environment variable of type 'UNKNOWN' is not allowed".into()),
        }
    }
    Ok(())
}

fn secret(secret: &v1::Secret) -> Result<(), String> {
    use v1::secret::Type::{Reference, Value};
    let invalid = |why: &str| Err(format!("an invalid secret: Secret {why}"));
    match (secret.r#type(), &secret.reference, &secret.value) {
        (Reference, None, _) => invalid("of type REFERENCE must have the 'reference' field set"),
        (Reference, Some(reference), Some(_)) => invalid(&format!(
            "'{}' of type REFERENCE must not have the 'value' field set",
            reference.name
        )),
        (Value, _, None) => invalid("of type VALUE must have the 'value' field set"),
        (Value, Some(_), _) => invalid("of type VALUE must not have the 'reference' field set"),
        (_, _, Some(value)) if value.data.contains(&0) => {
            Err("a secret containing null bytes, which is not allowed in the environment".into())
        }
        _ => Ok(()),
    }
}

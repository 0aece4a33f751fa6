//! Durations such as `7d` for the configs that Kafka gives as a number of milliseconds, seconds, minutes or hours.

use millrace_config::units;

/// The ends of the names of such configs, with their units in milliseconds.
const UNITS: [(&str, u128); 5] =
    [(".ms", 1), (".seconds", 1000), (".secs", 1000), (".minutes", 60_000), (".hours", 3_600_000)];

/// Returns the value of a config as Kafka takes it: a duration becomes a number in the unit that the key names. Any other
/// value stays, and so does a duration that is no whole number of that unit. The check of the config then refuses it.
pub fn as_number(key: &str, value: &str) -> String {
    let unit = UNITS.iter().find(|(end, _)| key.ends_with(end)).map(|(_, ms)| ms * 1_000_000);
    match unit.zip(units::duration(value).ok().map(|time| time.as_nanos())) {
        Some((unit, time)) if time.is_multiple_of(unit) => (time / unit).to_string(),
        _ => value.to_owned(),
    }
}

/// Returns the forms that a config takes, if it is one for a duration and its value has none of them.
pub fn forms(key: &str, value: &str) -> Option<String> {
    let (end, _) = UNITS.iter().find(|(end, _)| key.ends_with(end))?;
    let unit = match *end {
        ".ms" => "milliseconds",
        ".secs" => "seconds",
        other => other.trim_start_matches('.'),
    };
    as_number(key, value).trim().parse::<i128>().is_err().then(|| {
        format!(
            "write a whole number of {unit}, or a duration that equals one, such as 7d or 1h30m, with the units ms, s, \
             m, h, d and w"
        )
    })
}

/// Adds the [`forms`] of a config to the reason for which its value is refused.
pub fn with_forms(reason: &str, key: &str, value: &str) -> String {
    forms(key, value).map_or_else(|| reason.to_owned(), |forms| format!("{reason}; {forms}"))
}

/// Applies [`as_number`] to each of some configs.
pub fn as_numbers<T: FromIterator<(String, String)>>(configs: impl IntoIterator<Item = (String, String)>) -> T {
    let converted = |(key, value): (String, String)| {
        let value = as_number(&key, &value);
        (key, value)
    };
    configs.into_iter().map(converted).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::source_file::SourceFile;
    use crate::topic::parse_all;

    #[test]
    fn a_duration_becomes_a_number_in_the_unit_of_its_key() {
        for (key, value, number) in [
            ("retention.ms", "7d", "604800000"),
            ("retention.ms", "1.5 h", "5400000"),
            ("retention.ms", "-1", "-1"),
            ("retention.ms", "1.5", "1.5"),
            ("retention.ms", "1.h", "1.h"),
            ("log.retention.hours", "7d", "168"),
            ("log.retention.hours", "90m", "90m"),
            ("retention.bytes", "7m", "7m"),
        ] {
            assert_eq!(as_number(key, value), number, "{key} = {value}");
        }
    }

    #[test]
    fn only_a_value_that_is_no_duration_of_its_key_gets_the_forms() {
        assert!(forms("retention.ms", "1 week").unwrap().contains("number of milliseconds, or a duration"));
        assert!(forms("log.retention.hours", "90m").unwrap().contains("number of hours"));
        for (key, value) in [("retention.ms", "1w"), ("retention.ms", "-5"), ("retention.bytes", "1 week")] {
            assert_eq!(forms(key, value), None, "{key} = {value}");
        }
    }

    #[test]
    fn a_topic_file_takes_durations() {
        let text = "[topic]\nname = 'a'\n[topic.config]\n'segment.ms' = '2h'".to_owned();
        let files = parse_all(&[SourceFile { file: "a.toml".to_owned(), text }]).unwrap();
        assert_eq!(files[0].configs()["segment.ms"], "7200000");
    }

    #[test]
    fn a_variable_of_a_plugin_keeps_its_text() {
        let text =
            "[topic]\nname = 'a'\n[[plugin]]\nuse = 'p'\nstage = 'follow'\noutputs = ['b']\nenv.'wait.ms' = '5s'";
        let files = parse_all(&[SourceFile { file: "a.toml".to_owned(), text: text.to_owned() }]).unwrap();
        assert_eq!(files[0].plugins[0].grants.env["wait.ms"], "5s");
    }
}

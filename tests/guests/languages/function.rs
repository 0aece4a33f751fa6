//! Returns the argument that the first one chooses. A text gets the suffix of the config.

use millrace::function::{Decimal, IntoResult, JsonText};

#[derive(serde::Deserialize)]
struct Config {
    suffix: String,
}

#[millrace::function(config)]
fn choose(
    choice: u8,
    integers: &[i64],
    decimal: Decimal,
    float: f64,
    text: Option<String>,
    config: &Config,
) -> Result<JsonText, String> {
    let json = match choice {
        1 => integers.iter().sum::<i64>().into_result(),
        2 => decimal.into_result(),
        3 => (-float).into_result(),
        4 => text.map(|text| text + &config.suffix).into_result(),
        5 => loop {
            std::hint::spin_loop();
        },
        _ => Err("no such choice".to_owned()),
    };
    json.map(JsonText)
}

//! Makes the write for a record that is no change event.

use crate::config::TopicConfig;
use crate::decoding::Decoded;
use crate::id::{self, Coordinates};
use crate::modes::{DeleteModel, WriteModel};
use crate::write::{Filter, Write};
use bson::{DateTime, RawBson};
use mongodb_client::json::ValueError;

pub fn write(config: &TopicConfig, record: &Decoded<'_>, coordinates: Coordinates<'_>) -> Result<Write, ValueError> {
    let model = config.writemodel_strategy;
    let Some(value) = &record.value else {
        if !config.delete_on_null_values {
            return Err(ValueError::new("the record is a tombstone; set delete.on.null.values, or filter it out"));
        }
        let is_by_fields = model.is_by_fields() || config.delete_writemodel_strategy == DeleteModel::ByFields;
        return Write::delete(filter(config, id::of_key(config, record)?, is_by_fields)?);
    };
    let id = || match value.get("_id")? {
        Some(id) if !config.document_id_strategy_overwrite_existing => Ok(RawBson::from(id)),
        _ => id::generate(config, record, value, coordinates),
    };
    let own = || filter(config, id()?, model.is_by_fields());
    match model {
        WriteModel::Insert => Write::insert(id()?, value),
        WriteModel::Replace | WriteModel::ReplaceByFields => Write::replace(own()?, value),
        WriteModel::Update => Write::set(own()?, value, None),
        WriteModel::UpdateWithTimes | WriteModel::UpdateByFieldsWithTimes => {
            Write::set(own()?, value, Some(DateTime::from_millis(millrace::now())))
        }
        WriteModel::Delete => Write::delete(Filter::Id(id::of_key(config, record)?)),
        WriteModel::DeleteByFields => Write::delete(own()?),
    }
}

fn filter(config: &TopicConfig, id: RawBson, is_by_fields: bool) -> Result<Filter, ValueError> {
    match id {
        id if !is_by_fields => Ok(Filter::Id(id)),
        RawBson::Document(fields) => Ok(Filter::Fields { fields, is_partial: config.projection().is_some() }),
        _ => Err(ValueError::new(
            "a business key must be an object; choose a document.id.strategy that gives one, and set its \
             overwrite.existing if values have an _id",
        )),
    }
}

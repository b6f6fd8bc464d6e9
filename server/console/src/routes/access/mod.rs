//! SCRAM users, ACLs and quotas.

mod acls;
mod quotas;
mod users;

use super::Route;
use crate::error::ApiError;

pub(super) const ROUTES: &[Route] = &[
    Route::get("access/users", users::list),
    Route::post("access/users/set", users::set),
    Route::post("access/users/delete", users::delete),
    Route::get("access/acls", acls::list),
    Route::post("access/acls/add", acls::add),
    Route::post("access/acls/set", acls::set),
    Route::get("access/quotas", quotas::list),
    Route::post("access/quotas/set", quotas::set),
];

/// Kafka's clients and brokers cannot read longer strings.
const NAME_BYTES_MAX: usize = i16::MAX as usize;

/// Brokers accept a pasted space as part of a new name, which then matches nothing.
fn check_new_name(what: &str, name: &str) -> Result<(), ApiError> {
    if name.len() > NAME_BYTES_MAX {
        return Err(ApiError::invalid(format!("The {what} has more than {NAME_BYTES_MAX} bytes.")));
    }
    if name.is_empty() || name.trim_ascii() != name {
        let message = format!("The {what} must not be empty, or begin or end with a space.");
        return Err(ApiError::invalid(message));
    }
    Ok(())
}

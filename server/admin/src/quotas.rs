//! The requests that read and change the quotas of users, clients and addresses.

use millrace_client::request_error::{RequestError, check_error_code};
use millrace_protocol::messages::alter_client_quotas::{
    AlterClientQuotasRequest, AlterClientQuotasRequestEntry, AlterClientQuotasRequestOp,
};
use millrace_protocol::messages::describe_client_quotas::{
    ClientQuotaEntity, DescribeClientQuotasRequest, DescribeClientQuotasRequestComponent,
    DescribeClientQuotasResponseEntry,
};

use crate::admin::Admin;

/// With `strict`, only the entities that have no other types than `components`.
pub fn describe(
    admin: &mut Admin,
    components: Vec<DescribeClientQuotasRequestComponent>,
    strict: bool,
) -> Result<Vec<DescribeClientQuotasResponseEntry>, RequestError> {
    let request = DescribeClientQuotasRequest { components, strict };
    admin.ask(|client| {
        let response = client.request(&request)?;
        check_error_code(
            "describing quotas",
            response.error_code,
            response.error_message.as_ref(),
        )?;
        Ok(response.entries.unwrap_or_default())
    })
}

pub fn alter(
    admin: &mut Admin,
    entity: Vec<ClientQuotaEntity>,
    ops: Vec<AlterClientQuotasRequestOp>,
    validate_only: bool,
) -> Result<(), RequestError> {
    let entries = vec![AlterClientQuotasRequestEntry { entity, ops }];
    let request = AlterClientQuotasRequest { entries, validate_only };
    admin.ask(|client| {
        client.request(&request)?.entries.iter().try_for_each(|entry| {
            check_error_code("changing quotas", entry.error_code, entry.error_message.as_ref())
        })
    })
}

//! The data that a superseded site has set aside.

use conclave_api::cluster::site::{LostChanges, LostFolderQuery, LostFolders};
use conclave_kernel::Operation::{Delete, Read};
use conclave_kernel::sorted_page::PageRequest;

use super::super::Label::Sys;
use super::super::row::{Route, route};
use crate::service::sys::lost;

pub(super) const ROUTES: &[Route] = &[
    route(
        Sys,
        &[Read],
        "sys/cluster/lost",
        "List the data that members have set aside after another site's promotion.",
    )
    .local(|service, cluster, _, _| Box::pin(lost::overview(service, cluster)))
    .sudo()
    .returns::<LostFolders>(),
    route(
        Sys,
        &[Read],
        "sys/cluster/lost/{name}",
        "List the lost changes in a folder that this node has set aside.",
    )
    .local(|service, cluster, call, name| Box::pin(lost::changes(service, cluster, call, name)))
    .parameters(&[PageRequest::FIELDS])
    .sudo()
    .returns::<LostChanges>(),
    route(Sys, &[Delete], "sys/cluster/lost/{name}", "Delete a folder that a member has set aside.")
        .local(|service, cluster, call, name| Box::pin(lost::delete(service, cluster, call, name)))
        .parameters(&[LostFolderQuery::FIELDS])
        .sudo(),
    route(
        Sys,
        &[Read],
        "sys/cluster/lost-snapshot/{name}",
        "Download a backup of a folder that this node has set aside.",
    )
    .local(|service, cluster, call, name| Box::pin(lost::save(service, cluster, call, name)))
    .raw_answer()
    .sudo(),
];

//! A project's settings have a history and a place in the trash. Its services have neither: one that was removed stays so.

use conclave_kernel::backend::{Class, RecordType};
use conclave_kernel::crypto::Kind;
use conclave_kernel::object::{Earlier, Object, ObjectType, PutBack};
use conclave_kernel::restore::Merge;
use conclave_kernel::{Context, Error};

use super::record::Project;
use super::{generated, settings};

pub const RECORD_TYPES: &[RecordType] = &[
    RecordType::new(Kind::Project, "projects", Class::Configuration(&PROJECT, Merge::Backup)),
    RecordType::new(Kind::Sponsors, "sponsors of members", Class::Derived(Merge::Union)),
];

const PROJECT: ObjectType = ObjectType {
    patterns: &["sys/projects/{project}"],
    read: |_, source| {
        let project = Project { services: Vec::new(), ..source.parse()? };
        let object = Object::new("project", project.path(), &project, settings::show(&project));
        // So it comes back from a backup with its members.
        Ok(vec![Object { requires: generated::group_paths(&project).into(), ..object }])
    },
    put_back,
};

fn put_back(ctx: &mut Context<'_>, earlier: &Earlier<'_>) -> Result<PutBack, Error> {
    let mut project: Project = earlier.parse()?;
    if let Some(present) = earlier.present::<Project>(ctx)? {
        (project.id, project.created_ms, project.services) =
            (present.id, present.created_ms, present.services);
    }
    // A maintainer may write the project, and must not get back what an administrator has taken from it.
    let mut plan = PutBack { also_writes: generated::paths(&project), ..PutBack::default() };
    generated::plan_write(ctx, earlier.mounts, &mut plan.txn, &project, true)?;
    Ok(plan)
}

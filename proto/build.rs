//! Compiles the wire contracts with protox, so that no `protoc` has to be installed.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let descriptors = protox::compile(["proto/log.proto", "proto/peer.proto", "proto/csi.proto"], ["proto"])?;
    tonic_prost_build::configure()
        .bytes(".")
        .btree_map(".")
        .type_attribute(".conclave.peer.Epoch", "#[derive(PartialOrd, Ord)]")
        .type_attribute(".conclave.log.LogId", "#[derive(PartialOrd, Ord)]")
        // The model checker compares states that contain these.
        .type_attribute(".conclave.peer.Departure", "#[derive(Eq, Hash)]")
        .type_attribute(".conclave.peer.EpochRecord", "#[derive(Eq, Hash)]")
        .type_attribute(".conclave.peer.History", "#[derive(Eq, Hash)]")
        .type_attribute(".conclave.peer.Promotion", "#[derive(Eq, Hash)]")
        .type_attribute(".conclave.peer.Standing", "#[derive(Eq, Hash)]")
        // A derived Debug would print bodies, keys and values; secrets.rs gives these types a safe one.
        .skip_debug([
            "conclave.log.Write",
            "conclave.peer.Activity",
            "conclave.peer.AskRequest",
            "conclave.peer.AskResponse",
            "conclave.peer.ForwardRequest",
            "conclave.peer.ForwardResponse",
            "conclave.peer.Header",
            "conclave.peer.UnsealRequest",
            "conclave.peer.UnsealResponse",
            "v1alpha1.MountRequest",
            "v1alpha1.File",
        ])
        .compile_fds(descriptors)?;
    Ok(())
}

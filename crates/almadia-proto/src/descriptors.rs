//! Describes the compiled protocol files, for routing, metrics and gRPC reflection.

/// A compiled protocol file.
#[derive(Debug)]
#[non_exhaustive]
pub struct ProtoFile {
    /// The path relative to `proto/`.
    pub name: &'static str,
    /// The names of the files that this file imports.
    pub imports: &'static [&'static str],
    /// The fully qualified service names.
    pub services: &'static [&'static str],
    /// The fully qualified names of all declared symbols, including services.
    pub symbols: &'static [&'static str],
    /// An encoded `google.protobuf.FileDescriptorProto`.
    pub bytes: &'static [u8],
}

/// All protocol files, in dependency order.
pub static FILES: &[ProtoFile] = include!(concat!(env!("OUT_DIR"), "/files.rs"));

/// All services with their methods. Each method has a name and a type, spelled as in Go's gRPC metrics.
pub const METHODS: &[(&str, &[(&str, &str)])] = include!(concat!(env!("OUT_DIR"), "/methods.rs"));

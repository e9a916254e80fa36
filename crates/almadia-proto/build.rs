//! Compiles the protocol files without `protoc`, embeds them for reflection, and lists their methods.

use protox::prost::Message;
use protox::prost_reflect::{DescriptorPool, FileDescriptor, MessageDescriptor, MethodDescriptor};
use std::fmt::Write;
use std::path::Path;

const FILES: [&str; 12] = [
    "mvccpb/kv.proto",
    "authpb/auth.proto",
    "etcdserverpb/rpc.proto",
    "v3lockpb/v3lock.proto",
    "v3electionpb/v3election.proto",
    "almadia.proto",
    "almadia/history.proto",
    "almadia/retention.proto",
    "almadia/usage.proto",
    "almadia/diagnosis.proto",
    "grpc/health/v1/health.proto",
    "grpc/reflection/v1/reflection.proto",
];

/// Messages that contain a password, hash or token. `src/secrets.rs` lists the fields that are safe to log.
const SECRET: [&str; 5] = [
    ".etcdserverpb.AuthenticateRequest",
    ".etcdserverpb.AuthenticateResponse",
    ".etcdserverpb.AuthUserAddRequest",
    ".etcdserverpb.AuthUserChangePasswordRequest",
    ".authpb.User",
];

/// Messages that can gain fields without breaking this crate's public API.
const EXTENSIBLE: [&str; 2] = [
    ".almadia.v1.MemberHealthRequest",
    ".almadia.v1.MemberHealthResponse",
];

/// Files whose messages and enumerations are all extensible.
const EXTENSIBLE_FILES: [&str; 4] = [
    "almadia/diagnosis.proto",
    "almadia/history.proto",
    "almadia/retention.proto",
    "almadia/usage.proto",
];

fn main() -> Result<(), Box<dyn std::error::Error>> {
    // Relative to the package, where Cargo runs this script. With an absolute path, a moved checkout compiles again.
    let root = Path::new("../../proto");
    for file in FILES {
        println!("cargo:rerun-if-changed={}", root.join(file).display());
    }
    let descriptors = protox::compile(FILES, [root])?;
    let pool = DescriptorPool::from_file_descriptor_set(descriptors.clone())?;
    let described: String = pool.files().map(|file| describe(&file)).collect();
    let out = std::env::var("OUT_DIR")?;
    std::fs::write(Path::new(&out).join("files.rs"), format!("&[\n{described}]\n"))?;
    std::fs::write(Path::new(&out).join("methods.rs"), methods(&pool))?;
    let mut config = tonic_prost_build::Config::new();
    config.skip_debug(SECRET);
    // These traits are released, and prost omits them from a message that has a list of messages.
    config.message_attribute(".almadia.v1.ChangesRequest", "#[derive(Eq, Hash)]");
    for message in EXTENSIBLE {
        config.message_attribute(message, "#[non_exhaustive]");
    }
    for file in pool
        .files()
        .filter(|file| EXTENSIBLE_FILES.contains(&file.name()))
    {
        let messages = file.messages().map(|message| message.full_name().to_owned());
        let enumerations = file.enums().map(|enumeration| enumeration.full_name().to_owned());
        for name in messages.chain(enumerations) {
            config.type_attribute(format!(".{name}"), "#[non_exhaustive]");
        }
    }
    tonic_prost_build::configure()
        .bytes(".")
        .emit_rerun_if_changed(false)
        .compile_fds_with_config(descriptors, config)?;
    Ok(())
}

/// Generates the source code of `descriptors::METHODS`.
fn methods(pool: &DescriptorPool) -> String {
    let method = |method: MethodDescriptor| {
        let kind = match (method.is_client_streaming(), method.is_server_streaming()) {
            (false, false) => "unary",
            (true, false) => "client_stream",
            (false, true) => "server_stream",
            (true, true) => "bidi_stream",
        };
        (method.name().to_owned(), kind)
    };
    let mut text = String::new();
    for service in pool.services() {
        let methods: Vec<_> = service.methods().map(method).collect();
        let name = service.full_name();
        // Reflection is also served under its earlier name, which has no file here.
        let earlier = (name == "grpc.reflection.v1.ServerReflection")
            .then_some("grpc.reflection.v1alpha.ServerReflection");
        for name in std::iter::once(name).chain(earlier) {
            let _ = writeln!(text, "({name:?}, &{methods:?}),");
        }
    }
    format!("&[\n{text}]\n")
}

/// Generates the source code of a `descriptors::ProtoFile`.
fn describe(file: &FileDescriptor) -> String {
    let mut services = Vec::new();
    let mut symbols = Vec::new();
    for service in file.services() {
        services.push(service.full_name().to_owned());
        symbols.extend(service.methods().map(|method| method.full_name().to_owned()));
    }
    symbols.extend(services.iter().cloned());
    symbols.extend(file.enums().map(|kind| kind.full_name().to_owned()));
    file.messages().for_each(|message| gather(&message, &mut symbols));
    let imports: Vec<String> = file
        .dependencies()
        .map(|needed| needed.name().to_owned())
        .collect();
    let bytes = file.file_descriptor_proto().encode_to_vec();
    let mut text = String::new();
    let _ = writeln!(
        text,
        "ProtoFile {{ name: {:?}, imports: &{imports:?}, services: &{services:?}, symbols: &{symbols:?}, bytes: &{bytes:?} }},",
        file.name()
    );
    text
}

/// Collects the fully qualified names of all symbols that a message declares.
fn gather(message: &MessageDescriptor, symbols: &mut Vec<String>) {
    symbols.push(message.full_name().to_owned());
    symbols.extend(message.fields().map(|field| field.full_name().to_owned()));
    symbols.extend(message.child_enums().map(|kind| kind.full_name().to_owned()));
    message.child_messages().for_each(|child| gather(&child, symbols));
}

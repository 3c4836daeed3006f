//! The published gRPC API only grows: every route, field and enum value of a release is still there, unchanged.

use std::{collections::BTreeSet, fs};

use dolomedes_netproto::wire::DESCRIPTORS;
use prost::Message as _;
use prost_types::{DescriptorProto, EnumDescriptorProto, FileDescriptorSet};

/// One line for each thing that a client can depend on.
fn surface(descriptors: &[u8]) -> BTreeSet<String> {
    let mut lines = BTreeSet::new();
    for file in FileDescriptorSet::decode(descriptors).unwrap().file {
        let scope = format!("{}: {}", file.name(), file.package());
        add_types(&mut lines, &scope, &file.message_type, &file.enum_type);
        for service in &file.service {
            for method in &service.method {
                let input = (method.input_type(), method.client_streaming());
                let output = (method.output_type(), method.server_streaming());
                lines.insert(format!("{scope}.{}/{} {input:?} {output:?}", service.name(), method.name()));
            }
        }
    }
    lines
}

fn add_types(
    lines: &mut BTreeSet<String>,
    scope: &str,
    messages: &[DescriptorProto],
    enums: &[EnumDescriptorProto],
) {
    for enumeration in enums {
        for value in &enumeration.value {
            lines.insert(format!("{scope}.{}.{} = {}", enumeration.name(), value.name(), value.number()));
        }
    }
    for message in messages {
        let scope = format!("{scope}.{}", message.name());
        for field in &message.field {
            let oneof = field.oneof_index.map(|index| message.oneof_decl[index as usize].name());
            let shape = (field.label(), field.r#type(), field.type_name(), oneof);
            lines.insert(format!("{scope}.{} = {} {shape:?}", field.name(), field.number()));
        }
        add_types(lines, &scope, &message.nested_type, &message.enum_type);
        lines.insert(scope);
    }
}

#[test]
fn the_published_proto_only_grows() {
    let current = surface(DESCRIPTORS);
    for version in 1..=6 {
        let released = surface(&fs::read(crate::upgrade::fixture(version, "api.binpb")).unwrap());
        assert!(released.iter().any(|line| line.contains("dolomedes.v1.Cluster/Status")), "{released:#?}");
        let broken: Vec<_> = released.difference(&current).collect();
        assert!(broken.is_empty(), "removed or changed since version {version}: {broken:#?}");
    }
}

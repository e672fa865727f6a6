# Generated code is committed beside its .proto file, and `make generate` updates it. All plugins
# are local binaries that the Makefile builds into bin/tools, so no remote service affects the
# generated code.
version: v2
plugins:
  - local: bin/tools/protoc-gen-go
    out: proto
    opt: paths=source_relative
  - local: bin/tools/protoc-gen-go-grpc
    out: proto
    opt: paths=source_relative
  - local: bin/tools/protoc-gen-grpc-gateway
    out: proto
    # Process all files in one run, because the mapping names services of only one directory.
    strategy: all
    opt:
      - paths=source_relative
      - grpc_api_configuration=proto/tidegate/v1/rest.yaml
      - omit_package_doc=true
  - local: bin/tools/protoc-gen-openapiv2
    out: api/rest
    # One document for all services of the public API.
    strategy: all
    exclude_types:
      - tidegate.speaker.v1
    opt:
      - grpc_api_configuration=proto/tidegate/v1/rest.yaml
      - openapi_configuration=proto/tidegate/v1/openapi.yaml
      - allow_merge=true
      - merge_file_name=openapi
      - json_names_for_fields=false
      - openapi_naming_strategy=simple
      - simple_operation_ids=false
      - disable_default_errors=false

package api

import (
	"google.golang.org/grpc/encoding"
	_ "google.golang.org/grpc/encoding/proto" // registers the codec that the type codec wraps
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// A message with many tiny submessages can grow a hundredfold when it is decoded. These constants
// are used to estimate its decoded size, called its weight, before decoding.
const (
	maxWeight     = 40 << 20 // limit on the decoded size, in bytes
	messageWeight = 256      // estimated bytes per submessage
	fieldWeight   = 32       // estimated bytes per field
	// maxUncheckedSize is the encoded size in bytes up to which a message is decoded without an
	// estimate, because it is too small to exceed maxWeight.
	maxUncheckedSize = 64 << 10
	maxNesting       = 64
)

// codec wraps gRPC's protobuf codec. It does not decode messages that would exceed the memory limit
// (see exceedsDecodeLimit), and it defers the decoding of large Plan and Apply requests (see
// Server.decodeDeferred).
type codec struct{ encoding.CodecV2 }

func newCodec() codec { return codec{encoding.GetCodecV2("proto")} }

// Unmarshal implements encoding.CodecV2.
func (c codec) Unmarshal(data mem.BufferSlice, v any) error {
	m, ok := v.(proto.Message)
	if !ok || data.Len() <= maxUncheckedSize {
		return c.CodecV2.Unmarshal(data, v)
	}
	buf := data.MaterializeToBuffer(mem.DefaultBufferPool())
	defer buf.Free()
	switch weight := estimateDecodedSize(buf.ReadOnlyData(), m.ProtoReflect().Descriptor(), maxNesting); {
	case weight > maxWeight:
		m.ProtoReflect().SetUnknown(decodeLimitMarker())
		return nil
	case shouldDeferDecoding(m, data.Len(), weight):
		storeUndecoded(buf.ReadOnlyData(), m)
		return nil
	default:
		return proto.Unmarshal(buf.ReadOnlyData(), m)
	}
}

// decodeLimitMarker returns the unknown field that marks a message as too large to decode. It uses
// a reserved field number, which no message can define.
func decodeLimitMarker() protoreflect.RawFields {
	return protowire.AppendTag(nil, protowire.FirstReservedNumber, protowire.VarintType)
}

// exceedsDecodeLimit reports whether the codec left req undecoded because it would need too much
// memory.
func exceedsDecodeLimit(req any) bool {
	m, ok := req.(proto.Message)
	return ok && string(m.ProtoReflect().GetUnknown()) == string(decodeLimitMarker())
}

// estimateDecodedSize estimates how many bytes of memory the encoded message b needs once it is
// decoded. It stops at malformed data, which the decoder reports later. If the message is nested
// too deeply, the result exceeds maxWeight.
func estimateDecodedSize(b []byte, d protoreflect.MessageDescriptor, nesting int) int {
	if nesting == 0 {
		return maxWeight + 1
	}
	sum := 0
	for len(b) > 0 && sum <= maxWeight {
		num, typ, n := protowire.ConsumeTag(b)
		if n < 0 {
			return sum
		}
		size := protowire.ConsumeFieldValue(num, typ, b[n:])
		if size < 0 {
			return sum
		}
		value := b[n : n+size]
		b = b[n+size:]
		sum += fieldWeight
		f := d.Fields().ByNumber(num)
		if f == nil || typ != protowire.BytesType {
			continue
		}
		value, _ = protowire.ConsumeBytes(value)
		switch f.Kind() {
		case protoreflect.MessageKind:
			sum += messageWeight + estimateDecodedSize(value, f.Message(), nesting-1)
		case protoreflect.StringKind, protoreflect.BytesKind:
		default: // This is a packed list of numbers, each encoded in at least one byte.
			sum += 8 * len(value)
		}
	}
	return sum
}

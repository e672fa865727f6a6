package limit

import (
	"slices"

	"google.golang.org/grpc/encoding"
	_ "google.golang.org/grpc/encoding/proto" // registers the codec that the type Codec wraps
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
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
	MaxNesting       = 64
)

// Codec wraps gRPC's protobuf codec. It does not decode messages that would exceed the memory limit
// (see ExceedsDecodeLimit), and it defers the decoding of large Plan and Apply requests (see
// Server.decodeDeferred).
type Codec struct{ encoding.CodecV2 }

// NewCodec returns a codec that is based on gRPC's protobuf codec.
func NewCodec() Codec { return Codec{encoding.GetCodecV2("proto")} }

// Unmarshal implements encoding.CodecV2.
func (c Codec) Unmarshal(data mem.BufferSlice, v any) error {
	m, ok := v.(proto.Message)
	if !ok || data.Len() <= maxUncheckedSize {
		return c.CodecV2.Unmarshal(data, v)
	}
	buf := data.MaterializeToBuffer(mem.DefaultBufferPool())
	defer buf.Free()
	switch weight := EstimateDecodedSize(buf.ReadOnlyData(), m.ProtoReflect().Descriptor(), MaxNesting); {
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

// ExceedsDecodeLimit reports whether the codec left req undecoded because it would need too much
// memory.
func ExceedsDecodeLimit(req any) bool {
	m, ok := req.(proto.Message)
	return ok && string(m.ProtoReflect().GetUnknown()) == string(decodeLimitMarker())
}

// EstimateDecodedSize estimates how many bytes of memory the encoded message b needs once it is
// decoded. It stops at malformed data, which the decoder reports later. If the message is nested
// too deeply, the result exceeds maxWeight.
func EstimateDecodedSize(b []byte, d protoreflect.MessageDescriptor, nesting int) int {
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
			sum += messageWeight + EstimateDecodedSize(value, f.Message(), nesting-1)
		case protoreflect.StringKind, protoreflect.BytesKind:
		default: // This is a packed list of numbers, each encoded in at least one byte.
			sum += 8 * len(value)
		}
	}
	return sum
}

// A Plan or Apply request with many documents uses a lot of memory from decoding until the response
// is sent. A node therefore processes only one such large request at a time per principal, and one
// per method. This holds for single-message and multipart requests, over gRPC and REST.
//
// A request acquires the principal's slot before the method's slot. The holder of a method's slot
// therefore never waits for another request of its principal on the same node. Two nodes that each
// consider the other the leader could wait for each other's slots; cancelOnLeaderChange breaks that
// deadlock.

// largeRequestWeight is the estimated decoded size in bytes above which a Plan or Apply request
// counts as large, even if its encoded form is small.
const largeRequestWeight = maxWeight / 10

// UndecodedMarker is the first byte of a message's unknown fields if they hold the raw bytes of a
// large request that is not decoded yet. Real unknown fields cannot start with it, because 0 is not
// a valid field number.
const UndecodedMarker = 0

// shouldDeferDecoding reports whether m is a large Plan or Apply request, which the codec leaves to
// Server.decodeDeferred. The argument size is the encoded size, and weight is the estimated decoded
// size, both in bytes.
func shouldDeferDecoding(m proto.Message, size, weight int) bool {
	switch m.(type) {
	case *pb.PlanRequest, *pb.ApplyRequest:
		return size > PartSize || weight > largeRequestWeight
	default:
		return false
	}
}

// storeUndecoded stores the raw bytes of a request in the unknown fields of m, after
// UndecodedMarker.
func storeUndecoded(data []byte, m proto.Message) {
	m.ProtoReflect().SetUnknown(slices.Concat([]byte{UndecodedMarker}, data))
}

// HeavyJSON reports whether the JSON in text is too expensive to decode. That is the case if it
// would need too much memory, by the same estimate as for gRPC messages, or if it is nested more
// deeply than any valid request. HeavyJSON does not check that text is valid JSON.
func HeavyJSON(text []byte) bool {
	sum := 0
	nesting := 0
	quoted := false
	for i := 0; i < len(text); i++ {
		switch c := text[i]; {
		case quoted:
			if c == '\\' {
				i++
			}
			quoted = c != '"'
		case c == '"':
			quoted = true
		case c == '{' || c == '[':
			sum += messageWeight
			nesting++
		case c == '}' || c == ']':
			nesting--
		case c == ',' || c == ':':
			sum += fieldWeight
		}
		if sum > maxWeight || nesting > MaxNesting {
			return true
		}
	}
	return false
}

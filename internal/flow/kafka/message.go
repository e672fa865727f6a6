package kafka

import (
	"errors"
	"fmt"
	"net/netip"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/tidegate/tidegate/internal/flow/decode"
)

// These constants describe the relevant fields of akvorado's RawFlow message
// (common/pb/rawflow.proto, schema version 5).
const (
	fieldTime    = 1 // time of receipt, in Unix seconds
	fieldPayload = 2
	fieldSource  = 3 // 16 octets, also for IPv4
	// fieldUseSource is set if the source address replaces the sFlow agent address.
	fieldUseSource     = 4
	fieldDecoder       = 5
	decoderNetFlow     = 1 // NetFlow or IPFIX
	decoderSFlow       = 2
	latestPlausibleSec = 1 << 33 // Unix seconds, in the year 2242
)

// parseRawFlow returns the datagram in a Kafka record, with the time at which akvorado received it.
// The returned data aliases the record's value.
func parseRawFlow(r *kgo.Record) (decode.Input, error) {
	in := decode.Input{Unordered: true}
	var seconds, decoder uint64
	var source []byte
	for b := r.Value; len(b) > 0; {
		number, kind, size := protowire.ConsumeField(b)
		if size < 0 {
			return in, fmt.Errorf("it is not protobuf: %w", protowire.ParseError(size))
		}
		_, _, tagSize := protowire.ConsumeTag(b)
		value := b[tagSize:size]
		b = b[size:]
		switch {
		case number == fieldTime && kind == protowire.VarintType:
			seconds, _ = protowire.ConsumeVarint(value)
		case number == fieldPayload && kind == protowire.BytesType:
			in.Data, _ = protowire.ConsumeBytes(value)
		case number == fieldSource && kind == protowire.BytesType:
			source, _ = protowire.ConsumeBytes(value)
		case number == fieldUseSource && kind == protowire.VarintType:
			use, _ := protowire.ConsumeVarint(value)
			in.SenderIsExporter = use != 0
		case number == fieldDecoder && kind == protowire.VarintType:
			decoder, _ = protowire.ConsumeVarint(value)
		}
	}
	from, ok := netip.AddrFromSlice(source)
	switch {
	case len(in.Data) == 0 || !ok:
		return in, errors.New("it lacks the datagram or the source address")
	case seconds == 0 || seconds > latestPlausibleSec:
		return in, errors.New("it has no receive timestamp")
	case decoder != decoderNetFlow && decoder != decoderSFlow:
		return in, fmt.Errorf("its decoder %d is neither NetFlow nor sFlow", decoder)
	}
	in.From = netip.AddrPortFrom(from.Unmap(), 0)
	in.At = time.Unix(int64(seconds), 0)
	// The record's timestamp has millisecond precision, but a broker or a mirror may have replaced
	// it. It is used only if it agrees with the time in the message.
	if after := r.Timestamp.Sub(in.At); after > 0 && after < 2*time.Second {
		in.At = r.Timestamp
	}
	return in, nil
}

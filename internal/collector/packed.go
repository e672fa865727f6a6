package collector

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"math"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/flow/missingfields"
)

// The harm check, which estimates how much legitimate traffic a rule would drop, fetches thousands
// of samples a second. Decoding them as JSON would use half of a node's CPU time. Nodes therefore
// request a packed format: one line of JSON without the records, followed by binary records of a
// fixed size. Older nodes and collectors still use JSON.

const (
	// packedMediaType is the media type of packed samples. It must change whenever the layout
	// changes.
	packedMediaType = "application/vnd.tidegate.samples.v1"
	// packedAddressSize is the size of a packed address: one octet for its length in bits, and 16
	// octets for the address.
	packedAddressSize = 17
	// packedNumbersSize is the size of a packed record's numeric fields, which precede its
	// addresses.
	packedNumbersSize = 67
	packedRecordSize  = packedNumbersSize + 3*packedAddressSize
)

// encodeResponse encodes samples in the packed format if the Accept header allows it, and all other
// results as JSON.
func encodeResponse(answer any, accept string) (body []byte, mediaType string, err error) {
	samples, ok := answer.(*flow.Samples)
	if !ok || !strings.Contains(accept, packedMediaType) {
		body, err = json.Marshal(answer)
		return body, "application/json", err
	}
	header := *samples
	header.Records = nil
	body, err = json.Marshal(header)
	body = slices.Grow(append(body, '\n'), len(samples.Records)*packedRecordSize)
	for i := range samples.Records {
		body = packRecord(body, &samples.Records[i])
	}
	return body, packedMediaType, err
}

// decodeResponse decodes a body that encodeResponse has produced.
func decodeResponse[A any](body []byte, mediaType string, answer **A) error {
	if mediaType != packedMediaType {
		return json.Unmarshal(body, answer)
	}
	header, records, _ := bytes.Cut(body, []byte{'\n'})
	if err := json.Unmarshal(header, answer); err != nil {
		return err
	}
	samples, _ := any(*answer).(*flow.Samples)
	if samples == nil || len(records)%packedRecordSize != 0 {
		return errors.New("the packed samples are malformed")
	}
	samples.Records = slices.Grow(samples.Records, len(records)/packedRecordSize)
	for b := range slices.Chunk(records, packedRecordSize) {
		samples.Records = append(samples.Records, unpackRecord(b))
	}
	return nil
}

func packRecord(b []byte, r *flow.Record) []byte {
	for _, n := range [...]uint64{uint64(r.Time.UnixMilli()), uint64(r.Duration), r.Packets, r.Bytes, r.Rate, math.Float64bits(r.Weight)} {
		b = binary.BigEndian.AppendUint64(b, n)
	}
	b = binary.BigEndian.AppendUint32(b, r.Input)
	b = binary.BigEndian.AppendUint32(b, r.SourceAS)
	b = binary.BigEndian.AppendUint16(b, r.SourcePort)
	b = binary.BigEndian.AppendUint16(b, r.DestinationPort)
	var fragmentKnown byte
	if r.FragmentKnown {
		fragmentKnown = 1
	}
	b = append(b, r.Protocol, r.TCPFlags, r.Fragment, fragmentKnown, byte(r.Status), byte(r.Unknown), r.LengthSlack)
	for _, a := range [...]netip.Addr{r.Source, r.Destination, r.Exporter} {
		octets := a.As16()
		b = append(b, byte(a.BitLen()))
		b = append(b, octets[:]...)
	}
	return b
}

func unpackRecord(b []byte) flow.Record {
	return flow.Record{
		Time:            time.UnixMilli(int64(binary.BigEndian.Uint64(b))).UTC(),
		Duration:        time.Duration(binary.BigEndian.Uint64(b[8:])),
		Packets:         binary.BigEndian.Uint64(b[16:]),
		Bytes:           binary.BigEndian.Uint64(b[24:]),
		Rate:            binary.BigEndian.Uint64(b[32:]),
		Weight:          math.Float64frombits(binary.BigEndian.Uint64(b[40:])),
		Input:           binary.BigEndian.Uint32(b[48:]),
		SourceAS:        binary.BigEndian.Uint32(b[52:]),
		SourcePort:      binary.BigEndian.Uint16(b[56:]),
		DestinationPort: binary.BigEndian.Uint16(b[58:]),
		Protocol:        b[60],
		TCPFlags:        b[61],
		Fragment:        b[62],
		FragmentKnown:   b[63] == 1,
		Status:          flow.Status(b[64]),
		Unknown:         missingfields.Fields(b[65]),
		LengthSlack:     b[66],
		Source:          unpackAddress(b[packedNumbersSize:]),
		Destination:     unpackAddress(b[packedNumbersSize+packedAddressSize:]),
		Exporter:        unpackAddress(b[packedNumbersSize+2*packedAddressSize:]),
	}
}

func unpackAddress(b []byte) netip.Addr {
	length := min(int(b[0])/8, packedAddressSize-1)
	a, _ := netip.AddrFromSlice(b[packedAddressSize-length : packedAddressSize])
	return a
}

package nfdump

import (
	"bytes"
	"compress/bzip2"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"sync"

	"github.com/anchore/go-lzo"
	"github.com/klauspost/compress/zstd"
	"github.com/pierrec/lz4/v4"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/flow"
)

// These constants describe the file format of nfdump 1.7, as defined in its headers nffileV2.h,
// nfxV3.h and exporter.h. A file consists of a header followed by blocks of records, in host byte
// order. A flow record consists of extensions. Both records and extensions start with their type
// and size.
const (
	magic, layoutVersion                            = 0xa50c, 2
	fileHeaderSize, blockHeaderSize, flowHeaderSize = 40, 12, 12
	maxBlockSize                                    = 5 << 20
	dataBlock                                       = 3

	legacySamplerRecord, flowRecord, samplerRecord                = 9, 11, 15
	genericExtension, ipv4Extension, ipv6Extension, miscExtension = 1, 2, 3, 4
	ipv4SenderExtension, ipv6SenderExtension                      = 12, 13
	asExtension                                                   = 7

	lzoCompressed, bzip2Compressed, lz4Compressed, zstdCompressed = 1, 2, 3, 4
)

var (
	errOldLayout  = errors.New("it is in the nfdump 1.6 format")
	errRecordSize = errors.New("a record has an invalid size")
)

// record is a flow record from an nfcapd file. If the field scaled is true, nfcapd has multiplied
// its counts by the sampling rate.
type record struct {
	// Packet holds the header fields. Its Length is the mean packet length, and its TCPFlags is the
	// union of all packets' flags.
	flowspec.Packet
	packets, bytes uint64
	first, last    int64 // Unix milliseconds, exporter's clock
	received       int64 // Unix milliseconds, nfcapd's clock
	input, output  uint32
	sourceAS       uint32
	exporter       uint16     // nfcapd's ID of an observation domain
	sender         netip.Addr // datagram source; invalid if unknown
	egress         bool
	status         uint8 // forwardingStatus
	// scaled is true if nfcapd knew the sampling rate when it wrote the record.
	scaled bool
	rate   uint64 // set by Store.readFile; 0 if unknown
}

// samples returns the number of sampled packets behind the record, which is at least 1.
func (r *record) samples() uint64 { return max(1, r.packets/max(1, r.rate)) }

// decoder holds the buffers for reading one file at a time.
type decoder struct {
	compressed  bytes.Buffer
	plainBuffer func() []byte
	zstd        func() (*zstd.Decoder, error)
}

func newDecoder() *decoder {
	return &decoder{
		plainBuffer: sync.OnceValue(func() []byte { return make([]byte, maxBlockSize) }),
		zstd: sync.OnceValues(func() (*zstd.Decoder, error) {
			return zstd.NewReader(nil, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxMemory(2*maxBlockSize))
		}),
	}
}

func u16(b []byte) uint16 { return binary.NativeEndian.Uint16(b) }
func u32(b []byte) uint32 { return binary.NativeEndian.Uint32(b) }
func u64(b []byte) uint64 { return binary.NativeEndian.Uint64(b) }

// samplingRates maps nfcapd's exporter IDs to their largest sampling rate. nfcapd may write a rate
// after the flows to which it applies.
type samplingRates map[uint16]uint64

// decode passes every flow of an nfcapd file to the callback each, and returns the sampling rates
// found in the file. It reuses the record between calls.
func (d *decoder) decode(from io.Reader, each func(*record)) (samplingRates, error) {
	var head [fileHeaderSize]byte
	_, err := io.ReadFull(from, head[:])
	switch {
	case err != nil:
		return nil, err
	case u16(head[:]) != magic:
		return nil, errors.New("it is not an nfcapd file")
	case u16(head[2:]) == 1:
		return nil, errOldLayout
	case u16(head[2:]) != layoutVersion || head[17] != 0:
		return nil, errors.New("it is encrypted, or newer than nfdump 1.7")
	}
	// The blocks of the appendix are also read, so that a truncated file is detected.
	compression, blocks := head[16], uint64(u32(head[36:]))+uint64(u16(head[18:]))
	if blocks == 0 {
		return nil, errors.New("nfcapd did not finish writing it")
	}
	rates := samplingRates{}
	for range blocks {
		b, err := d.readBlock(from, compression)
		if err == nil {
			err = rates.decodeRecords(b, each)
		}
		if err != nil {
			return rates, err
		}
	}
	return rates, nil
}

// readBlock reads and decompresses the next block. It returns no data for a block whose type holds
// no flows.
func (d *decoder) readBlock(from io.Reader, compression byte) ([]byte, error) {
	var head [blockHeaderSize]byte
	if _, err := io.ReadFull(from, head[:]); err != nil {
		return nil, err
	}
	size, kind := u32(head[4:]), u16(head[8:])
	if kind == dataBlock-1 {
		return nil, errOldLayout
	}
	if size > maxBlockSize || kind != dataBlock && kind != dataBlock+1 {
		return nil, errors.New("a block has an invalid header")
	}
	d.compressed.Reset()
	if _, err := io.CopyN(&d.compressed, from, int64(size)); err != nil || kind != dataBlock {
		return nil, err
	}
	decompress := lz4.UncompressBlock
	switch compression {
	case 0:
		return d.compressed.Bytes(), nil
	case lz4Compressed:
	case lzoCompressed:
		decompress = lzo.Decompress
	case bzip2Compressed:
		return io.ReadAll(io.LimitReader(bzip2.NewReader(&d.compressed), maxBlockSize))
	case zstdCompressed:
		z, err := d.zstd()
		if err != nil {
			return nil, err
		}
		return z.DecodeAll(d.compressed.Bytes(), d.plainBuffer()[:0])
	default:
		return nil, fmt.Errorf("compression %d is unknown", compression)
	}
	n, err := decompress(d.compressed.Bytes(), d.plainBuffer())
	if err != nil {
		return nil, err
	}
	return d.plainBuffer()[:n], nil
}

// splitElement splits the first record or extension, including its header, off b. It returns nil if
// the element's size is invalid.
func splitElement(b []byte) (element, rest []byte) {
	if len(b) < 4 || u16(b[2:]) < 4 || int(u16(b[2:])) > len(b) {
		return nil, nil
	}
	return b[:u16(b[2:])], b[u16(b[2:]):]
}

// decodeRecords decodes the records of one block. It passes the IP flows to the callback each, and
// stores the rates of the sampler records in s.
func (s samplingRates) decodeRecords(b []byte, each func(*record)) error {
	var r record
	for len(b) > 0 {
		var e []byte
		e, b = splitElement(b)
		if e == nil {
			return errRecordSize
		}
		switch kind := u16(e); {
		case kind == flowRecord:
			if !r.decode(e) {
				return errRecordSize
			}
			if r.Dst.IsValid() {
				each(&r)
			}
		case kind != samplerRecord && kind != legacySamplerRecord:
		case len(e) == 16:
			s[u16(e[14:])] = max(s[u16(e[14:])], uint64(u32(e[8:])))
		case len(e) == 24:
			interval, space := uint64(u32(e[16:])), uint64(u32(e[20:]))
			s[u16(e[4:])] = max(s[u16(e[4:])], (interval+space)/max(interval, 1))
		}
	}
	return nil
}

// decode parses a flow record into r, and reports whether it is well-formed.
func (r *record) decode(b []byte) bool {
	if len(b) < flowHeaderSize {
		return false
	}
	*r = record{exporter: u16(b[8:]), scaled: b[10]&2 != 0}
	extensions := u16(b[4:])
	b = b[flowHeaderSize:]
	for range extensions {
		var e []byte
		e, b = splitElement(b)
		if e == nil {
			return false
		}
		switch kind, v := u16(e), e[4:]; {
		case kind == genericExtension && len(v) >= 48:
			r.first = int64(u64(v))
			r.last = int64(u64(v[8:]))
			r.received = int64(u64(v[16:]))
			r.packets = u64(v[24:])
			r.bytes = u64(v[32:])
			r.SrcPort = u16(v[40:])
			r.DstPort = u16(v[42:])
			r.Protocol = v[44]
			r.TCPFlags = uint16(v[45])
			r.DSCP = v[47] >> 2
			r.HasPorts = true
			r.Length = uint32(min(r.bytes/max(r.packets, 1), 0xffff))
			r.status = v[46]
			if r.Protocol == 1 || r.Protocol == 58 {
				r.ICMPType = uint8(r.DstPort >> 8)
				r.ICMPCode = uint8(r.DstPort)
				r.SrcPort = 0
				r.DstPort = 0
			}
		case kind == ipv4Extension && len(v) >= 8:
			r.Src, r.Dst = readIPv4(v), readIPv4(v[4:])
		case kind == ipv6Extension && len(v) >= 32:
			// Some templates have fields for both families, so keep a specified IPv4 address.
			if !r.Dst.IsValid() || r.Dst.IsUnspecified() {
				r.Src, r.Dst = flow.Unmap(readIPv6(v), readIPv6(v[16:]))
			}
		case kind == ipv4SenderExtension && len(v) >= 4:
			r.sender = readIPv4(v)
		case kind == ipv6SenderExtension && len(v) >= 16:
			r.sender = readIPv6(v).Unmap()
		case kind == asExtension && len(v) >= 4:
			r.sourceAS = u32(v)
		case kind == miscExtension && len(v) >= 12:
			r.input = u32(v)
			r.output = u32(v[4:])
			r.egress = v[10] == 1
		}
	}
	return true
}

func readIPv4(b []byte) netip.Addr {
	var a [4]byte
	binary.BigEndian.PutUint32(a[:], u32(b))
	return netip.AddrFrom4(a)
}

func readIPv6(b []byte) netip.Addr {
	var a [16]byte
	binary.BigEndian.PutUint64(a[:], u64(b))
	binary.BigEndian.PutUint64(a[8:], u64(b[8:]))
	return netip.AddrFrom16(a)
}

package nfdump

import (
	"bytes"
	"encoding/binary"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/tidegate/tidegate/internal/flow/decode"
)

// TestStreamReadsWholeAndTruncatedFiles checks that Stream delivers a file's flows with their
// unscaled counts and sampling rate. For a truncated file, Open must return an error and Stream
// must still deliver the readable flows.
func TestStreamReadsWholeAndTruncatedFiles(t *testing.T) {
	whole := encodeFile(0, testFlow{port: 1, received: minute(1)}, testFlow{port: 2, received: minute(2)})
	truncated := append([]byte{}, whole...)
	binary.NativeEndian.PutUint32(truncated[36:], 2) // announce a second block that is missing
	for name, data := range map[string][]byte{"whole": whole, "truncated": truncated} {
		path := filepath.Join(t.TempDir(), name)
		if err := os.WriteFile(path, data, 0o600); err != nil {
			t.Fatal(err)
		}
		file, err := Open(t.Context(), path)
		if (err != nil) != (name == "truncated") || file.Flows != 2 || !file.Start.Equal(minute(1)) {
			t.Fatalf("%s: Open = %+v, %v; want 2 flows starting at %s, and an error only if truncated", name, file, err, minute(1))
		}
		count := 0
		err = file.Stream(t.Context(), func(at time.Time, f *decode.Stored) bool {
			count++
			if !at.Equal(minute(count)) || int(f.SourcePort) != count || f.Packets != 10 || f.Bytes != 1000 || f.Rate != 1000 {
				t.Errorf("%s: flow %d: got %+v at %s, want source port %d, 10 packets, 1000 bytes and rate 1000 at %s", name, count, f, at, count, minute(count))
			}
			return true
		})
		if err != nil || count != 2 {
			t.Errorf("%s: Stream delivered %d flows with error %v, want 2 and nil", name, count, err)
		}
	}
}

// FuzzPeriod checks that readPeriod does not panic on arbitrary input, and that the period of the
// valid seed file contains its flow.
func FuzzPeriod(f *testing.F) {
	file := encodeFile(0, testFlow{port: 1, received: minute(1)})
	binary.NativeEndian.PutUint64(file[24:], uint64(len(file)))
	const flowEnd = fileHeaderSize + blockHeaderSize + flowHeaderSize + 12
	binary.NativeEndian.PutUint64(file[flowEnd:], uint64(minute(1).UnixMilli()))
	appendix := make([]byte, blockHeaderSize+statTimes+16)
	stat := appendix[blockHeaderSize:]
	binary.NativeEndian.PutUint32(appendix[4:], uint32(len(stat)))
	binary.NativeEndian.PutUint16(appendix[8:], dataBlock)
	binary.NativeEndian.PutUint16(stat, statRecord)
	binary.NativeEndian.PutUint16(stat[2:], uint16(len(stat)))
	binary.NativeEndian.PutUint64(stat[statTimes+8:], uint64(minute(2).UnixMilli()))
	file = append(file, appendix...)
	f.Add(file)
	d := newDecoder()
	f.Fuzz(func(t *testing.T, data []byte) {
		from, to, known := d.readPeriod(bytes.NewReader(data))
		holdsFlow := known && from.Before(minute(1)) && to.After(minute(1))
		if bytes.Equal(data, file) && !holdsFlow {
			t.Errorf("readPeriod = %s, %s, %t; want a known period around %s", from, to, known, minute(1))
		}
	})
}

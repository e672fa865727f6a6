package nfdump

import (
	"io"
	"os"
	"time"
)

// The statistics record in a file's appendix (nffileV2.h, and stat_record_t in nfdump.h) holds the
// times of the first and last packet, after 15 counters.
const (
	statRecord = 0x8002
	statTimes  = 4 + 15*8
)

// Period returns a lower and an upper bound for the times of a file's flows, without reading the
// whole file. It returns false if the bounds cannot be determined.
func Period(path string) (from, to time.Time, known bool) {
	file, err := os.Open(path)
	if err != nil {
		return from, to, false
	}
	defer file.Close() //nolint:errcheck // only read
	return newDecoder().readPeriod(file)
}

func (d *decoder) readPeriod(file io.ReadSeeker) (from, to time.Time, known bool) {
	// slack allows for the time that a record spends in the exporter's flow cache.
	const slack = 5 * time.Minute
	var head [fileHeaderSize]byte
	_, err := io.ReadFull(file, head[:])
	if err != nil || u16(head[2:]) != layoutVersion {
		return from, to, false
	}
	compression := head[16]
	appendix := int64(u64(head[24:]))
	var first record
	if !first.decode(d.findInNextBlock(file, compression, flowRecord)) || first.last == 0 {
		return from, to, false
	}
	if _, err := file.Seek(appendix, io.SeekStart); err != nil {
		return from, to, false
	}
	stat := d.findInNextBlock(file, compression, statRecord)
	if len(stat) < statTimes+16 {
		return from, to, false
	}
	firstSeen := int64(u64(stat[statTimes:]))
	lastSeen := int64(u64(stat[statTimes+8:]))
	// The statistics use the exporter's clock, but flows may be timed by either that clock or
	// nfcapd's, so the bounds must cover both.
	offset := first.received - first.last
	from = time.UnixMilli(firstSeen + min(offset, 0)).Add(-slack)
	to = time.UnixMilli(lastSeen + max(offset, 0)).Add(slack)
	return from, to, firstSeen <= first.last && first.last <= lastSeen && from.Before(to)
}

// findInNextBlock reads the next block and returns its first record of the given type, or nil if
// there is none.
func (d *decoder) findInNextBlock(file io.Reader, compression byte, kind uint16) []byte {
	b, err := d.readBlock(file, compression)
	for err == nil && len(b) > 0 {
		var element []byte
		element, b = splitElement(b)
		if element != nil && u16(element) == kind {
			return element
		}
	}
	return nil
}

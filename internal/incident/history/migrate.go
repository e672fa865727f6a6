package history

import (
	"bytes"
	"encoding/base64"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"strings"
	"time"

	bolt "go.etcd.io/bbolt"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/internal/incident"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// These constants describe the history files of older versions. Each line of such a file has the
// CRC-32 of its content, a space, and the content.
const (
	// summariesFile has one base64-encoded AttackSummary per line. The checksum covers the decoded
	// bytes.
	summariesFile = "attack-summaries"
	// trafficFile has one JSON-encoded oldLine per line.
	trafficFile = "traffic-history"

	// maxOldFileBytes limits how much of each old file is read. Older versions wrote at most 20 MB.
	maxOldFileBytes = 64 << 20
)

// oldLine is one line of trafficFile. Its field names are part of the file format. A negative value
// means unknown.
type oldLine struct {
	History *oldHistory
	Day     []struct {
		Step              int64 // incident.LongStep units since 1970
		Arrives, Through  float64
		Arrived, Measured float64 // number of points in each of the sums
	}
}

type oldHistory struct {
	Mitigation                        uint64
	Created, PeakAt                   time.Time
	PeakBits, PeakPackets             float64
	Arrived, Passed, Sampled, Matched float64
	Lost, ServiceLost, Doubtful       float64
	Estimated                         bool
	Service                           string
	Leaked, Harmed                    time.Duration
	First, Last, Width                uint32 // incident.Step units since 1970
	Points                            []byte // four 2-byte values per point
}

// migrateLegacyFiles merges the files of older versions into the history. It migrates a file again
// if an older version has modified it since.
func (h *History) migrateLegacyFiles() {
	readers := map[string]func([]byte) ([]*pb.HistoryEntry, int){summariesFile: parseLegacySummaries, trafficFile: h.parseLegacyTraffic}
	for name, read := range readers {
		info, err := os.Stat(filepath.Join(h.cfg.Dir, name))
		if err != nil || h.isMigrated(info) {
			continue
		}
		if err := h.migrateFile(info, read); err != nil {
			h.deps.Logger.Warn("cannot migrate the history of an older version; will retry at the next start", "file", name, "error", err)
		}
	}
}

func (h *History) migrateFile(info fs.FileInfo, read func([]byte) ([]*pb.HistoryEntry, int)) error {
	f, err := os.Open(filepath.Join(h.cfg.Dir, info.Name()))
	if err != nil {
		return err
	}
	data, err := io.ReadAll(io.LimitReader(f, maxOldFileBytes))
	err = errors.Join(err, f.Close())
	if err != nil {
		return err
	}
	entries, damaged := read(data)
	if damaged > 0 {
		h.deps.Logger.Warn("the history of an older version has damaged lines", "file", info.Name(), "lines", damaged)
		err = h.file.recordTime(damagedKey, h.deps.Now())
	}
	err = errors.Join(err, h.Merge(entries))
	if err != nil {
		return err
	}
	return h.file.update(func(tx *bolt.Tx) error {
		return putMessage(tx, metaBucket, migratedKey(info), timestamppb.New(info.ModTime()))
	})
}

// migratedKey returns the meta key that holds the modification time of a migrated file. It
// deliberately differs from the key of build 3952a20a, which could lose migrated details, so that
// the files are migrated once more.
func migratedKey(info fs.FileInfo) []byte { return []byte("merged " + info.Name()) }

func (h *History) isMigrated(info fs.FileInfo) bool {
	var modified timestamppb.Timestamp
	err := h.file.view(func(tx *bolt.Tx) error { return getMessage(tx, metaBucket, migratedKey(info), &modified) })
	return err == nil && modified.AsTime().Equal(info.ModTime())
}

// removeOldFiles removes migrated files, which contain source addresses. It also removes salvaged
// damaged files after compactionInterval.
func (h *History) removeOldFiles(now time.Time) {
	files, _ := os.ReadDir(h.cfg.Dir) // After an error, the next call tries again.
	for _, f := range files {
		info, err := f.Info()
		if err != nil {
			continue
		}
		age := now.Sub(info.ModTime())
		migrated := (f.Name() == summariesFile || f.Name() == trafficFile) && h.isMigrated(info)
		damaged := strings.HasPrefix(f.Name(), FileName+damagedSuffix) && !strings.HasSuffix(f.Name(), unsalvagedSuffix)
		damagedExpired := damaged && age > compactionInterval
		if migrated || damagedExpired {
			if err := os.Remove(filepath.Join(h.cfg.Dir, f.Name())); err != nil {
				h.deps.Logger.Warn("cannot remove an old history file", "error", err)
			}
		}
	}
}

func checksumMatches(checksum, content []byte) bool {
	return string(checksum) == fmt.Sprintf("%08x", crc32.ChecksumIEEE(content))
}

func parseLegacySummaries(data []byte) (entries []*pb.HistoryEntry, damaged int) {
	var summaries []*pb.AttackSummary
	for line := range bytes.Lines(data) {
		checksum, encoded, _ := bytes.Cut(bytes.TrimSpace(line), []byte(" "))
		message, err := base64.StdEncoding.AppendDecode(nil, encoded)
		s := &pb.AttackSummary{}
		intact := err == nil && checksumMatches(checksum, message)
		if !intact || proto.Unmarshal(message, s) != nil || s.GetAttack().GetLastReported() == nil {
			damaged++
			continue
		}
		summaries = append(summaries, s)
	}
	for _, in := range incident.FromLegacySummaries(summaries) {
		entries = append(entries, incident.NewHistoryEntry(in))
	}
	return entries, damaged
}

// parseLegacyTraffic parses the content of trafficFile, and returns the mitigation histories and
// the number of damaged lines. It also loads the 24-hour curve into the incident store.
func (h *History) parseLegacyTraffic(data []byte) (entries []*pb.HistoryEntry, damaged int) {
	for line := range bytes.Lines(data) {
		checksum, text, _ := bytes.Cut(bytes.TrimSpace(line), []byte(" "))
		var l oldLine
		if !checksumMatches(checksum, text) || json.Unmarshal(text, &l) != nil {
			damaged++
			continue
		}
		if l.History != nil {
			entries = append(entries, &pb.HistoryEntry{Entry: &pb.HistoryEntry_Mitigation{Mitigation: l.History.proto()}})
		}
		for _, mean := range l.Day {
			h.deps.Incidents.RestoreDayCurve(&pb.GetTrafficResponse{
				Start:  &timestamppb.Timestamp{Seconds: mean.Step * int64(incident.LongStep/time.Second)},
				Points: []*pb.TrafficPoint{{Arrives: optionalRatio(mean.Arrives, mean.Arrived), Through: optionalRatio(mean.Through, mean.Measured)}},
			})
		}
	}
	return entries, damaged
}

// optionalRatio returns a/b as an optional protobuf field. It returns nil if b is not positive or
// the result is negative.
func optionalRatio(a, b float64) *float64 {
	if b <= 0 {
		return nil
	}
	return incident.OptionalFloat(a / b)
}

func (old *oldHistory) proto() *pb.MitigationHistory {
	const (
		pointSize = 8
		perShare  = 1e6 // Shares were stored in millionths, using the encoding for rates.
	)
	timeOf := func(step uint32) *timestamppb.Timestamp {
		return &timestamppb.Timestamp{Seconds: int64(step) * int64(incident.Step/time.Second)}
	}
	figure := incident.OptionalFloat
	traffic := &pb.GetTrafficResponse{
		Start: timeOf(old.First), Step: durationpb.New(time.Duration(old.Width) * incident.Step), Estimated: old.Estimated,
		Summary: &pb.TrafficSummary{
			PeakBitsPerSecond: figure(old.PeakBits), PeakPacketsPerSecond: figure(old.PeakPackets), PeakAt: incident.TimeProto(old.PeakAt),
			PassedShare: optionalRatio(old.Passed, old.Arrived), MatchedShare: optionalRatio(old.Matched, old.Sampled), Estimated: old.Estimated,
			LegitimateLostShare: figure(old.Lost), Service: old.Service, ServiceLostShare: figure(old.ServiceLost),
			Leaked: durationpb.New(old.Leaked), Harmed: durationpb.New(old.Harmed), DoubtfulBitsPerSecond: old.Doubtful,
		},
	}
	for p := old.Points; len(p) >= pointSize; p = p[pointSize:] {
		traffic.Points = append(traffic.Points, &pb.TrafficPoint{
			Arrives: figure(decodeOldRate(p)), Through: figure(decodeOldRate(p[2:])),
			LegitimateLostShare: figure(min(decodeOldRate(p[4:])/perShare, 1)), ServiceLostShare: figure(min(decodeOldRate(p[6:])/perShare, 1)),
		})
	}
	return &pb.MitigationHistory{
		Mitigation: old.Mitigation, Created: timestamppb.New(old.Created), Last: timeOf(old.Last), Traffic: traffic,
		Arrived: old.Arrived, Sampled: old.Sampled, Steps: uint64(len(traffic.GetPoints())) * uint64(old.Width),
	}
}

// decodeOldRate decodes a 2-byte rate. The codes 0 and 1 mean unknown, 2 means zero, and higher
// codes form a logarithmic scale that starts at 1.
func decodeOldRate(b []byte) float64 {
	const zero, codesPerOctave = 2, 1310
	switch code := binary.BigEndian.Uint16(b); {
	case code < zero:
		return incident.Unknown
	case code == zero:
		return 0
	default:
		return math.Round(math.Exp2(float64(code-zero-1) / codesPerOctave))
	}
}

package flows_test

import (
	"bufio"
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/tidegate/tidegate/integration/routers"
	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/flow/flowstest"
	"github.com/tidegate/tidegate/internal/flow/nfdump"
	"github.com/tidegate/tidegate/internal/lab/sim"
)

// captureLimit is the time limit for one run of nfcapd.
const captureLimit = 30 * time.Second

// TestNfdumpStoreReadsEveryCompression checks that the store reads the files that the nfcapd in
// PATH writes with each kind of compression.
func TestNfdumpStoreReadsEveryCompression(t *testing.T) {
	t.Parallel()
	if _, err := exec.LookPath("nfcapd"); err != nil {
		routers.Missing(t, "nfdump")
	}
	// nfcapd names its file after the hour in which it runs, so all runs must fit in one. Near the
	// end of an hour, wait for the next.
	hour := time.Now().UTC().Add(4 * captureLimit).Truncate(time.Hour)
	// The clock that nfcapd reads can be a tick behind.
	time.Sleep(time.Until(hour.Add(time.Second)))
	simple := &flowstest.Store{}
	top := t.TempDir()
	var dirs []string
	for i, compression := range [][]string{nil, {"-z"}, {"-y"}, {"-j"}} { // none, LZO, LZ4, bzip2
		router := fmt.Sprint("pe", i)
		all := traffic(rand.New(rand.NewPCG(uint64(i), 1)), hour, router, 400)
		for j := range all {
			for range 16 * i {
				// Use different sources, or the store would assume that the same packets passed
				// through several routers, and count them once.
				all[j].Source = all[j].Source.Next()
			}
		}
		dir := filepath.Join(top, router)
		dirs = append(dirs, dir)
		capture(t, dir, datagrams(all), compression...)
		simple.Add(all...)
	}
	store := nfdump.New(nfdump.Config{Directories: dirs, Zone: time.UTC})
	checkSums(t, store, simple, hour)
	checkSamples(t, store, simple, hour)
	if err := store.Check(t.Context(), time.Now()); err != nil {
		t.Error(err)
	}
	// A further capture checks that the forwarding status and the source AS are read.
	dir := filepath.Join(top, "status")
	capture(t, dir, statusDatagrams())
	store = nfdump.New(nfdump.Config{Directories: []string{dir}, Zone: time.UTC})
	checkStatuses(t, store, hour)
	// Renamed to an earlier hour, the file counts as complete, and its flows are spread over its
	// period.
	const name = "nfcapd.200601021504"
	earlier := hour.Add(-time.Hour)
	mustSucceed(t, os.Rename(filepath.Join(dir, hour.Format(name)), filepath.Join(dir, earlier.Format(name))))
	checkSourceAS(t, store, earlier.Add(5*time.Minute))
}

// statusDatagrams returns the flows that checkStatuses expects, followed by a datagram without
// flows.
func statusDatagrams() [][]byte {
	var records [][]byte
	for status := range forwardingStatuses {
		f := sim.Flow{Source: netip.MustParseAddr("198.18.0.1"), Destination: netip.MustParseAddr("192.0.2.1"), Protocol: 17, SourcePort: status, Packets: 1, Bytes: 100}
		records = append(records, binary.BigEndian.AppendUint32(append(sim.Record(f), byte(status)), sourceAS))
	}
	template := sim.Set(0, sim.Template(256, append(sim.FlowFields(false), sim.Field{Element: 89, Length: 1}, sim.Field{Element: 16, Length: 4})...))
	return [][]byte{sim.V9(time.Now(), 1, template, sim.Set(256, records...)), sim.V9(time.Now(), 1, template)}
}

// capture runs nfcapd until it has written the flows of the given datagrams to dir.
func capture(t *testing.T, dir string, all [][]byte, options ...string) {
	t.Helper()
	if err := os.Mkdir(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	socket, err := net.ListenPacket("udp4", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	to := netip.MustParseAddrPort(socket.LocalAddr().String())
	if err := socket.Close(); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), captureLimit)
	defer cancel()
	cmd := exec.CommandContext(ctx, "nfcapd", "-b", "127.0.0.1", "-p", fmt.Sprint(to.Port()), "-w", dir, "-t", "3600", "-s", strconv.Itoa(rate))
	cmd.Args = append(cmd.Args, options...)
	cmd.Env = append(os.Environ(), "TZ=UTC")
	log, err := cmd.StderrPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	lines := bufio.NewScanner(log)
	for !strings.Contains(lines.Text(), "Startup") {
		if !lines.Scan() {
			t.Fatalf("nfcapd does not start: %v", errors.Join(cmd.Wait(), ctx.Err()))
		}
		t.Log(lines.Text())
	}
	conn, err := net.Dial("udp4", to.String())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	for some := range slices.Chunk(all, 20) { // The socket buffer holds this many.
		for _, d := range some {
			if _, err := conn.Write(d); err != nil {
				t.Fatal(err)
			}
		}
		if err := routers.Until(ctx, time.Millisecond, func(context.Context) error { return checkSocketDrained(to.Port()) }); err != nil {
			t.Error(err) // The log of nfcapd follows.
			break
		}
	}
	// nfcapd misses a signal that comes just before it reads its socket, so the signal is repeated.
	go func() {
		for cmd.Process.Signal(syscall.SIGTERM) == nil {
			time.Sleep(100 * time.Millisecond)
		}
	}()
	for lines.Scan() {
		t.Log(lines.Text())
	}
	if err := errors.Join(cmd.Wait(), ctx.Err()); err != nil {
		t.Fatalf("nfcapd: %v", err)
	}
}

// datagrams encodes IPv4 flows as NetFlow v5 and IPv6 flows as v9. The last datagram has no flows,
// because nfcapd discards the datagram that it has just read when it gets SIGTERM.
func datagrams(all []flow.Row) [][]byte {
	var four []sim.Flow
	var six [][]byte
	for _, f := range all {
		input, _ := strconv.Atoi(f.Input)
		output, _ := strconv.Atoi(f.Output)
		one := sim.Flow{
			Source: f.Source, Destination: f.Destination, Protocol: f.Protocol, TCPFlags: f.TCPFlags, SourcePort: f.SourcePort, DestinationPort: f.DestinationPort,
			Input: uint16(input), Output: uint16(output), Packets: uint32(f.Packets / rate), Bytes: uint32(f.Bytes / rate),
		}
		if f.Source.Is4() {
			four = append(four, one)
		} else {
			six = append(six, sim.Record(one))
		}
	}
	now := time.Now()
	template := sim.V9(now, 1, sim.Set(0, sim.Template(256, sim.FlowFields(true)...)))
	out := [][]byte{template}
	for some := range slices.Chunk(four, 20) {
		// Use few datagrams, so that they fit into the socket buffer.
		out = append(out, sim.V5(now, rate, some...))
	}
	for some := range slices.Chunk(six, 20) {
		out = append(out, sim.V9(now, 1, sim.Set(256, some...)))
	}
	return append(out, template)
}

// checkSocketDrained returns an error while the kernel has a datagram queued for the port on
// loopback.
func checkSocketDrained(port uint16) error {
	table, err := os.ReadFile("/proc/net/udp")
	if err == nil && !bytes.Contains(table, fmt.Appendf(nil, "0100007F:%04X 00000000:0000 07 00000000:00000000", port)) {
		err = fmt.Errorf("nfcapd has not read all datagrams on port %d", port)
	}
	return err
}

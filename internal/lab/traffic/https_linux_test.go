package traffic

import (
	"context"
	"encoding/binary"
	"io"
	"net"
	"net/netip"
	"testing"
)

// TestClientHelloNeedsTwoSegments checks that an HTTPS trip sends a TLS ClientHello that is longer
// than one TCP segment, as current browsers do, and that it connects from one of the configured
// source prefixes.
func TestClientHelloNeedsTwoSegments(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = listener.Close() })
	at := netip.MustParseAddrPort(listener.Addr().String())
	clients := netip.MustParsePrefix("127.5.0.0/16")
	ask, _ := (&Trip{Kind: HTTPS, To: at.Addr(), Port: at.Port(), Sources: []Prefix{{clients}}}).httpsClient()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	go func() {
		_ = ask(ctx) // the listener never responds
		_ = listener.Close()
	}()
	conn, err := listener.Accept()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	header := make([]byte, 5)
	_, err = io.ReadFull(conn, header)
	const segment = 1448 // TCP payload per segment, with timestamps
	if length := len(header) + int(binary.BigEndian.Uint16(header[3:])); err != nil || length <= segment {
		t.Errorf("ClientHello has %d bytes, error %v; want more than %d", length, err, segment)
	}
	if from := netip.MustParseAddrPort(conn.RemoteAddr().String()); !clients.Contains(from.Addr()) {
		t.Errorf("connection from %s, want a source in %s", from, clients)
	}
}

// TestCheckTransferRejectsInvalidTransferSettings checks that a trip is rejected if its upload,
// download, congestion control or source prefixes are invalid, or do not apply to its kind.
func TestCheckTransferRejectsInvalidTransferSettings(t *testing.T) {
	for name, trip := range map[string]Trip{
		"an upload by ping":             {Kind: Ping, Upload: 1},
		"a negative size":               {Kind: HTTPS, Download: -1},
		"too fast":                      {Kind: Bulk, Upload: 2_000_000},
		"an unknown congestion control": {Kind: HTTPS, Congestion: "fast"},
		"another family":                {Kind: HTTPS, Sources: []Prefix{{netip.MustParsePrefix("2001:db8::/32")}}},
	} {
		trip.To = netip.MustParseAddr("203.0.113.1")
		if trip.checkTransfer() == nil {
			t.Errorf("%s: checkTransfer() = nil, want an error", name)
		}
	}
}

// TestTimedOutBulkTransferCountsAsLostButContinues checks that a bulk request whose context ends
// during the transfer counts as lost, while the transfer itself continues.
func TestTimedOutBulkTransferCountsAsLostButContinues(t *testing.T) {
	ctx, expire := context.WithCancel(t.Context())
	defer expire()
	ask := (&Trip{Patience: MaxDuration}).serializeRequests(func(transfer context.Context) error {
		expire()
		if transfer.Err() != nil {
			t.Error("the transfer's context ended with the request's, want the transfer to continue")
		}
		return nil
	})
	if ask(ctx) == nil {
		t.Error("the late request returned nil, want an error so that it counts as lost")
	}
}

package traffic

import (
	"bytes"
	"cmp"
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/netip"
	"strconv"
	"syscall"

	"golang.org/x/sys/unix"
)

// downloadPacingRate is the rate in bytes per second at which the server sends to one client. The
// lab's links have no delay, so an unpaced download would be one burst with hardly any
// acknowledgements.
const downloadPacingRate = 3_000_000

// httpsClient returns a function that makes one HTTPS request, and a function that closes the
// persistent connection of a Bulk trip.
func (t *Trip) httpsClient() (sendRequest func(context.Context) error, closeConn func()) {
	transport := &http.Transport{
		DialContext:         t.dialClient,
		DisableKeepAlives:   t.Kind == HTTPS,
		TLSHandshakeTimeout: t.timeout(),
		// The post-quantum key share makes the ClientHello longer than one segment, as it is in
		// current browsers.
		TLSClientConfig: &tls.Config{
			ServerName: "www.customer.example", NextProtos: []string{"http/1.1"}, CurvePreferences: []tls.CurveID{tls.X25519MLKEM768, tls.X25519},
			// The lab's server has a self-signed certificate, and the payload consists of zeros.
			InsecureSkipVerify: true,
		},
	}
	url := fmt.Sprintf("https://%s/?bytes=%d", netip.AddrPortFrom(t.To, cmp.Or(t.Port, HTTPSPort)), t.Download)
	upload := make([]byte, t.Upload)
	sendRequest = func(ctx context.Context) error {
		request, err := http.NewRequestWithContext(ctx, http.MethodPost, url, bytes.NewReader(upload))
		if err != nil {
			return err
		}
		response, err := transport.RoundTrip(request)
		if err != nil {
			return err
		}
		n, err := io.Copy(io.Discard, response.Body)
		if err == nil && (response.StatusCode != http.StatusOK || n != int64(t.Download)) {
			err = fmt.Errorf("unexpected HTTP response %q with %d bytes", response.Status, n)
		}
		return errors.Join(err, response.Body.Close())
	}
	if t.Kind == Bulk {
		sendRequest = t.serializeRequests(sendRequest)
	}
	return sendRequest, transport.CloseIdleConnections
}

// serializeRequests wraps the function request so that its calls run one at a time. A call that had
// to wait counts as lost once its deadline passes, but its transfer is not aborted at that
// deadline. Aborting would close the connection for every request in a backlog, and the transfer
// would never catch up.
func (t *Trip) serializeRequests(request func(context.Context) error) func(context.Context) error {
	turn := make(chan struct{}, 1)
	return func(ctx context.Context) error {
		select {
		case turn <- struct{}{}:
			defer func() { <-turn }()
		case <-ctx.Done():
			return ctx.Err()
		}
		transfer, cancel := context.WithTimeout(context.WithoutCancel(ctx), t.timeout())
		defer cancel()
		return errors.Join(request(transfer), ctx.Err())
	}
}

func (t *Trip) dialClient(ctx context.Context, network, address string) (net.Conn, error) {
	dialer := net.Dialer{Timeout: t.timeout(), Control: socketControlFunc(t.setClientOptions)}
	from := t.From
	if len(t.Sources) > 0 {
		from = randomSource(t.Sources)
	}
	if from.IsValid() {
		dialer.LocalAddr = net.TCPAddrFromAddrPort(netip.AddrPortFrom(from, 0))
	}
	return dialer.DialContext(ctx, network, address)
}

func (t *Trip) setClientOptions(fd int) error {
	algorithm := cmp.Or(t.Congestion, "cubic")
	err := unix.SetsockoptString(fd, unix.IPPROTO_TCP, unix.TCP_CONGESTION, algorithm)
	if err != nil && t.Congestion != "" { // without CUBIC, use the kernel's default
		return fmt.Errorf("cannot use congestion control %q, which needs the kernel module tcp_%[1]s: %w", algorithm, err)
	}
	// A linger time of zero stops the kernel from continuing an upload after the client has
	// abandoned it.
	return unix.SetsockoptLinger(fd, unix.SOL_SOCKET, unix.SO_LINGER, &unix.Linger{Onoff: 1})
}

// checkClient returns an error if this node cannot use the trip's source prefixes or socket
// options. Without this check, the requests would silently count as lost.
func (t *Trip) checkClient() error {
	for _, source := range t.Sources {
		if err := (&Trip{From: source.Addr()}).checkSourceAddress(); err != nil {
			return err
		}
	}
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	return errors.Join(t.setClientOptions(fd), unix.Close(fd))
}

func socketControlFunc(set func(fd int) error) func(network, address string, c syscall.RawConn) error {
	return func(_, _ string, c syscall.RawConn) error {
		var failed error
		err := c.Control(func(fd uintptr) { failed = set(int(fd)) })
		return errors.Join(err, failed)
	}
}

// serveHTTPS runs an HTTPS server until ctx is done. The server discards each upload and responds
// with the requested number of zero bytes.
func (a Answer) serveHTTPS(ctx context.Context) error {
	public, private, err := ed25519.GenerateKey(nil)
	if err != nil {
		return err
	}
	certificate, err := x509.CreateCertificate(rand.Reader, &x509.Certificate{}, &x509.Certificate{}, public, private)
	if err != nil {
		return err
	}
	cfg := net.ListenConfig{Control: socketControlFunc(func(fd int) error {
		return unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_MAX_PACING_RATE, downloadPacingRate)
	})}
	cfg.SetMultipathTCP(false) // MPTCP sockets have no pacing rate
	listener, err := cfg.Listen(ctx, "tcp", a.At.String())
	if err != nil {
		return fmt.Errorf("cannot serve %s: %w", a.Kind, err)
	}
	zeros := make([]byte, MaxTransfer)
	server := &http.Server{
		TLSConfig:   &tls.Config{Certificates: []tls.Certificate{{Certificate: [][]byte{certificate}, PrivateKey: private}}},
		ReadTimeout: idleTimeout,
		ErrorLog:    log.New(io.Discard, "", 0), // clients count the failures
		Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			size, sizeErr := strconv.ParseUint(r.URL.Query().Get("bytes"), 10, 32)
			if _, err := io.Copy(io.Discard, r.Body); err != nil || sizeErr != nil || size > MaxTransfer {
				w.WriteHeader(http.StatusBadRequest)
				return
			}
			_, _ = w.Write(zeros[:size]) // the client detects a failed write
		}),
	}
	defer context.AfterFunc(ctx, func() { _ = server.Close() })()
	return ignoreShutdownError(ctx, server.ServeTLS(listener, "", ""))
}

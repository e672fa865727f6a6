package remote

import (
	"context"
	"fmt"
	"net"
	"os"
	"os/user"
	"strconv"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
)

// peerCredentials are gRPC transport credentials that identify the user at the other end of a Unix
// socket. They do not encrypt, because the connection is local.
type peerCredentials struct{}

// callerInfo identifies the user at the other end of a connection, as reported by the kernel.
type callerInfo struct {
	credentials.CommonAuthInfo
	uid uint32
	err error // set if the UID could not be determined
}

// AuthType implements credentials.AuthInfo.
func (callerInfo) AuthType() string { return "unix" }

// ServerHandshake reads the peer's UID from the kernel. It accepts every connection, so that the
// interceptor can reject an unauthorised caller with a helpful message.
func (peerCredentials) ServerHandshake(conn net.Conn) (net.Conn, credentials.AuthInfo, error) {
	c := callerInfo{CommonAuthInfo: credentials.CommonAuthInfo{SecurityLevel: credentials.PrivacyAndIntegrity}}
	if u, ok := conn.(*net.UnixConn); ok {
		c.uid, c.err = peerUID(u)
	} else {
		c.err = fmt.Errorf("%T is not a Unix socket", conn)
	}
	return conn, c, nil
}

// ClientHandshake implements credentials.TransportCredentials. It always fails, because these
// credentials are for servers.
func (peerCredentials) ClientHandshake(_ context.Context, _ string, conn net.Conn) (net.Conn, credentials.AuthInfo, error) {
	return nil, nil, fmt.Errorf("cannot call %s with a server's credentials", conn.RemoteAddr())
}

// Info implements credentials.TransportCredentials.
func (peerCredentials) Info() credentials.ProtocolInfo {
	return credentials.ProtocolInfo{SecurityProtocol: "unix"}
}

// Clone implements credentials.TransportCredentials.
func (c peerCredentials) Clone() credentials.TransportCredentials { return c }

// OverrideServerName implements credentials.TransportCredentials.
func (peerCredentials) OverrideServerName(string) error { return nil }

// authorizeCaller returns the identity of the RPC's caller. It returns a gRPC status error unless
// the caller is root or the user that this process runs as.
func authorizeCaller(ctx context.Context) (callerInfo, error) {
	p, ok := peer.FromContext(ctx)
	if !ok {
		return callerInfo{}, status.Error(codes.Unauthenticated, "the caller has no credentials")
	}
	c, ok := p.AuthInfo.(callerInfo)
	if !ok || c.err != nil {
		return callerInfo{}, status.Errorf(codes.Unauthenticated, "cannot read the caller's credentials: %v", c.err)
	}
	if self := os.Geteuid(); c.uid != 0 && int64(c.uid) != int64(self) {
		return callerInfo{}, status.Errorf(codes.PermissionDenied,
			"%s may not control this speaker: run the command as root, or as %s, the user that the node runs as",
			userName(c.uid), userName(uint32(self)))
	}
	return c, nil
}

// userName returns the login name for uid, or "uid N" if the lookup fails.
func userName(uid uint32) string {
	n := strconv.FormatUint(uint64(uid), 10)
	if u, err := user.LookupId(n); err == nil && u.Username != "" {
		return u.Username
	}
	return "uid " + n
}

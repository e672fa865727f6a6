package webui

import (
	"context"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/status"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/api/webui/signin"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// API holds the clients of the node's gRPC services, authenticated as one user.
type API struct {
	pb.Clients
	User signin.User
	// selfService lists the self-service permissions of the user's customer. Desk.render sets it.
	selfService []string
}

// maxResponseBytes is the maximum size of an API response.
const maxResponseBytes = 16 << 20

// connLifetime is how long a connection is used for new requests. It is then replaced, so that the
// user's certificate or role is checked again.
const connLifetime = time.Minute

// connPool keeps a connection to the API for each user who recently requested a page.
type connPool struct {
	dial Dialer

	mu     sync.Mutex // guards byUser
	byUser map[string]*userConn
}

type userConn struct {
	*grpc.ClientConn
	created time.Time
}

func newConnPool(dial Dialer) *connPool {
	return &connPool{dial: dial, byUser: make(map[string]*userConn)}
}

// apiFor returns API clients that are authenticated as the given user. It dials a new connection if
// necessary, and closes expired ones.
func (c *connPool) apiFor(u signin.User) (*API, error) {
	key := u.Identity.String()
	if info, ok := u.Proof.(credentials.TLSInfo); ok {
		// Each certificate needs its own connection, because another certificate of the same user
		// may be revoked.
		key += " " + auth.Describe(info.State.VerifiedChains).Serial
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	now := time.Now()
	for k, old := range c.byUser {
		if age := now.Sub(old.created); age > connLifetime+pageTimeout {
			_ = old.Close() // Close fails only if the connection is already closed.
			delete(c.byUser, k)
		} else if age > connLifetime && k == key {
			delete(c.byUser, k)
			// The old connection stays open under another key, so that calls in flight can finish.
			c.byUser[k+"\n"+old.created.String()] = old
		}
	}
	one := c.byUser[key]
	if one == nil {
		cc, err := c.dial.Dial(u.Proof,
			grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(maxResponseBytes)),
			grpc.WithChainUnaryInterceptor(markRoleErrors(u.Role)))
		if err != nil {
			return nil, err
		}
		one = &userConn{ClientConn: cc, created: now}
		c.byUser[key] = one
	}
	return &API{Clients: pb.NewClients(one), User: u}, nil
}

func (c *connPool) close() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for k, one := range c.byUser {
		_ = one.Close() // Close fails only if the connection is already closed.
		delete(c.byUser, k)
	}
}

// roleError is the API's refusal of a method that the user's role may not call.
type roleError struct {
	error
	allowed []auth.Role // the roles that may call the method
}

// GRPCStatus returns the status with which the API refused the call.
func (e *roleError) GRPCStatus() *status.Status { return status.Convert(e.error) }

// allowedRoles lists the roles that may call the method, such as "admin or operator".
func (e *roleError) allowedRoles() string {
	names := make([]string, len(e.allowed))
	for i, role := range e.allowed {
		names[i] = string(role)
	}
	return strings.Join(names, " or ")
}

// markRoleErrors returns an interceptor for the calls of a user with the given role. If the API
// denies a method that only other roles may call, the interceptor wraps the error in a *roleError.
func markRoleErrors(role auth.Role) grpc.UnaryClientInterceptor {
	return func(
		ctx context.Context, method string, req, reply any,
		cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption,
	) error {
		err := invoke(ctx, method, req, reply, cc, opts...)
		if status.Code(err) != codes.PermissionDenied {
			return err
		}
		rights := auth.Table()
		allowed := rights.Holders(method)
		if len(allowed) == 0 || rights.Allows(method, role) {
			return err
		}
		return &roleError{error: err, allowed: allowed}
	}
}

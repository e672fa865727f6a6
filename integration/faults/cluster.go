package faults

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc"

	"github.com/tidegate/tidegate/api"
	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/integration/routers"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// node is one cluster node, with its simulated machine, its process and the clients' connections to
// it.
type node struct {
	id         string
	address    netip.Addr
	site       *routers.Site
	configFile string
	binary     string
	process    *routers.Process
	starts     int
	api        *grpc.ClientConn // connection with the operator role
	admin      *grpc.ClientConn
	detector   *grpc.ClientConn
	// collector is the collector on the node's machine. Only the nodes of a Life have one.
	collector *routers.Process
}

func (n *node) apiAddress() string { return n.address.String() + ":7400" }

// cluster holds the lab and the members of a World or a Life.
type cluster struct {
	cfg Config
	// rng is used by the goroutine that injects faults or takes steps.
	rng   *rand.Rand
	lab   *routers.Lab
	nodes []*node
	// cli is the binary that runs commands, and adminDir holds the administrator's certificate.
	cli, adminDir string
}

func newCluster(cfg Config) cluster {
	return cluster{cfg: cfg, rng: rand.New(rand.NewPCG(cfg.Seed, 1)), cli: cfg.Binary}
}

// connect returns a connection to a node with the certificate in dir. It dials on first use.
func (c *cluster) connect(n *node, dir string) (*grpc.ClientConn, error) {
	cfg, _, _, err := auth.ClientTLS(auth.FilesIn(dir))
	if err != nil {
		return nil, err
	}
	options := append(api.DialOptions(cfg), grpc.WithContextDialer(c.lab.Namespace().Dial))
	conn, err := grpc.NewClient("passthrough:///"+n.apiAddress(), options...)
	if err != nil {
		return nil, fmt.Errorf("cannot reach %s: %w", n.id, err)
	}
	return conn, nil
}

// runCLI runs a tidegate command as an administrator in the lab's own namespace. It returns an
// error if the exit code is not 0.
func (c *cluster) runCLI(ctx context.Context, args ...string) error {
	var servers []string
	for _, n := range c.nodes {
		servers = append(servers, n.apiAddress())
	}
	r, err := c.lab.Run(ctx, []string{"TIDEGATE_SERVER=" + strings.Join(servers, ","), "TIDEGATE_TLS_DIR=" + c.adminDir},
		append([]string{c.cli}, args...)...)
	if err == nil && r.Code != 0 {
		err = fmt.Errorf("tidegate %s: exit code %d: %s%s", strings.Join(args, " "), r.Code, r.Stdout, r.Stderr)
	}
	return err
}

// keepLogs copies the process logs and the routers' MRT dumps to dir.
func (c *cluster) keepLogs(dir string) error {
	logs, err := filepath.Glob(filepath.Join(c.lab.Dir(), "*.*"))
	if err != nil {
		return fmt.Errorf("cannot list logs: %w", err)
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return fmt.Errorf("cannot save the logs: %w", err)
	}
	for _, f := range logs {
		if !strings.HasSuffix(f, ".log") && !strings.HasSuffix(f, ".mrt") {
			continue
		}
		b, err := os.ReadFile(f)
		if err == nil {
			err = os.WriteFile(filepath.Join(dir, filepath.Base(f)), b, 0o600)
		}
		if err != nil {
			return fmt.Errorf("cannot save %q: %w", f, err)
		}
	}
	return nil
}

// status returns this node's view of the cluster status.
func (n *node) status(ctx context.Context) (*pb.StatusResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	return pb.NewClusterServiceClient(n.api).Status(ctx, &pb.StatusRequest{})
}

// waitForLeader waits until a node reports itself as the leader, and returns that node. If several
// do, it returns the one with the highest term.
func (c *cluster) waitForLeader(ctx context.Context) (*node, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, recoveryTimeout, errors.New("nobody leads"))
	defer cancel()
	var found *node
	err := routers.Until(ctx, pollInterval, func(ctx context.Context) error {
		var term uint64
		for _, n := range c.nodes {
			s, err := n.status(ctx)
			if err == nil && s.GetLeader() == n.id && s.GetTerm() > term {
				found, term = n, s.GetTerm()
			}
		}
		if found == nil {
			return errors.New("no node reports itself as the leader")
		}
		return nil
	})
	return found, err
}

// otherNodes returns all nodes except the given one.
func (c *cluster) otherNodes(leader *node) []*node {
	return slices.DeleteFunc(slices.Clone(c.nodes), func(n *node) bool { return n == leader })
}

// randomNode returns a randomly chosen node.
func (c *cluster) randomNode() *node { return c.nodes[c.rng.IntN(len(c.nodes))] }

package lab

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/tidegate/tidegate/integration/routers"
	"github.com/tidegate/tidegate/internal/lab/netns"
)

// labDir holds the files of the lab that ships with tidegate.
const labDir = "../../internal/lab/network"

// engine is a Docker daemon in its own network, PID and mount namespaces. Its bridge and its packet
// filter rules, which discard forwarded packets, do not affect the host, and no container outlives
// it.
type engine struct {
	ns     *netns.Namespace
	dir    string
	daemon *netns.Process
	env    []string
}

func startEngine(t *testing.T, options ...string) *engine {
	t.Helper()
	var missing []string
	if os.Getuid() != 0 {
		missing = append(missing, "root")
	}
	for program, deb := range map[string]string{"dockerd": "docker.io", "docker": "docker.io", "docker-compose": "docker-compose", "iptables": "iptables"} {
		if _, err := exec.LookPath(program); err != nil {
			missing = append(missing, "the Debian package "+deb+" ("+program+" is not in PATH)")
		}
	}
	if len(missing) > 0 {
		routers.Missing(t, missing...)
	}
	ns, err := netns.NewWithMounts()
	if err != nil {
		t.Fatal(err)
	}
	e := &engine{ns: ns, dir: t.TempDir()}
	socket := "unix://" + filepath.Join(e.dir, "sock")
	e.env = append(os.Environ(), "DOCKER_HOST="+socket, "DOCKER_BUILDKIT=0", "TIDEGATE_LAB="+filepath.Join(e.dir, "lab"))
	t.Cleanup(func() {
		if err := e.stop(); err != nil {
			t.Error(err)
		}
	})
	if e.daemon, err = ns.StartProcess("dockerd", filepath.Join(e.dir, "dockerd.log"), nil, append([]string{
		"unshare", "--pid", "--fork", "--kill-child=KILL", "--mount-proc", "dockerd", "--host", socket, "--userland-proxy=false", "--cgroup-parent", "/" + ns.Name(),
		"--data-root", filepath.Join(e.dir, "data"), "--exec-root", filepath.Join(e.dir, "run"), "--pidfile", filepath.Join(e.dir, "pid"),
	}, options...)...); err != nil {
		t.Fatal(err)
	}
	e.until(t, time.Minute, func(ctx context.Context) error {
		if err := e.daemon.Check(); err != nil {
			return err
		}
		_, err := e.run(ctx, "docker", "info")
		return err
	})
	return e
}

// stop kills the daemon. It is the first process of its PID namespace, so all containers end with
// it.
func (e *engine) stop() error {
	pid, err := e.pid()
	if err == nil {
		_ = syscall.Kill(pid, syscall.SIGKILL) // It may have exited already.
	}
	if e.daemon != nil {
		ctx, cancel := context.WithTimeoutCause(context.Background(), time.Minute, errors.New("the Docker daemon did not exit"))
		defer cancel()
		_, stopped := e.daemon.Wait(ctx)
		err = errors.Join(err, stopped)
	}
	for _, groups := range []string{"/sys/fs/cgroup/", "/sys/fs/cgroup/*/"} {
		for _, inside := range []string{"/*", ""} {
			// First remove the containers' cgroups, then the daemon's.
			empty, _ := filepath.Glob(groups + e.ns.Name() + inside) // The pattern is valid.
			for _, group := range empty {
				_ = syscall.Rmdir(group) // Matches that are files disappear with their cgroup.
			}
		}
	}
	return errors.Join(err, e.ns.Close())
}

// pid returns the process ID of the Docker daemon.
func (e *engine) pid() (int, error) {
	pids, err := e.ns.Processes()
	for _, pid := range pids {
		if name, _ := os.ReadFile(fmt.Sprintf("/proc/%d/comm", pid)); strings.TrimSpace(string(name)) == "dockerd" {
			return pid, nil
		}
	}
	return 0, errors.Join(err, errors.New("the engine does not run"))
}

// run runs a program in the engine's network namespace.
func (e *engine) run(ctx context.Context, argv ...string) (string, error) {
	var out strings.Builder
	cmd := exec.CommandContext(ctx, argv[0], argv[1:]...)
	cmd.Stdout, cmd.Stderr, cmd.Env = &out, &out, e.env
	cmd.WaitDelay = time.Second
	if err := e.ns.Start(cmd); err != nil {
		return "", err
	}
	if err := cmd.Wait(); err != nil {
		return out.String(), fmt.Errorf("cannot run %s: %w: %s", strings.Join(argv, " "), err, out.String())
	}
	return out.String(), nil
}

func (e *engine) must(t *testing.T, argv ...string) string {
	t.Helper()
	out, err := e.run(t.Context(), argv...)
	if err != nil {
		t.Fatal(err)
	}
	return out
}

func (e *engine) until(t *testing.T, patience time.Duration, try func(context.Context) error) {
	t.Helper()
	ctx, cancel := context.WithTimeoutCause(t.Context(), patience, fmt.Errorf("timed out after %s", patience))
	defer cancel()
	if err := routers.Until(ctx, 200*time.Millisecond, try); err != nil {
		t.Fatal(err)
	}
}

// program returns $TIDEGATE_BIN, the binary for the image, which make builds without cgo.
func program(t *testing.T) string {
	t.Helper()
	path := os.Getenv("TIDEGATE_BIN")
	if path == "" {
		routers.Missing(t, "TIDEGATE_BIN, the path of a program that make build made")
	}
	return path
}

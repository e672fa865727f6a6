package routers

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"runtime"
	"strings"
)

// testingT is the subset of testing.TB that this package uses. It avoids importing package testing
// into programs that use this package, such as soak.
type testingT interface {
	Helper()
	Fatal(args ...any)
	Skip(args ...any)
}

// Require skips the test unless it runs on Linux, as root and with the router packages installed.
// In CI (CI=true) it fails the test instead, because a skipped test proves nothing.
func Require(t testingT) {
	t.Helper()
	missing := missingRequirements()
	if len(missing) == 0 {
		return
	}
	Missing(t, missing...)
}

// Missing skips the test with a message that lists the missing requirements. In CI (CI=true) it
// fails the test instead.
func Missing(t testingT, requirements ...string) {
	t.Helper()
	text := "needs " + strings.Join(requirements, ", ") + " (see make setup)"
	if os.Getenv("CI") == "true" {
		t.Fatal("this test " + text + ", and must not be skipped in CI")
	}
	t.Skip(text)
}

// missingRequirements returns the requirements of a lab that this machine does not meet.
func missingRequirements() []string {
	var out []string
	if runtime.GOOS != "linux" {
		out = append(out, "Linux")
	}
	if os.Getuid() != 0 {
		out = append(out, "root")
	}
	for _, p := range []struct {
		deb      string
		programs []string
	}{
		{"iproute2", []string{"ip"}},
		{"frr", []string{bgpdPath, "vtysh"}},
		{"bird2", []string{"bird", "birdc"}},
		{"exabgp", []string{"exabgp"}},
		{"gobgpd", []string{"gobgpd", "gobgp"}},
	} {
		for _, program := range p.programs {
			if _, err := exec.LookPath(program); err != nil {
				out = append(out, "the Debian package "+p.deb+" ("+program+" is not in PATH)")
				break
			}
		}
	}
	return out
}

// Versions returns the version that each of the routers of StartRouters reports, keyed by the
// router's name.
func Versions(ctx context.Context) (map[string]string, error) {
	number := regexp.MustCompile(`\d+(\.\d+)+`)
	out := map[string]string{}
	for name, program := range map[string]string{"frr": bgpdPath, "bird": "bird", "exabgp": "exabgp", "gobgpd": "gobgpd"} {
		text, err := exec.CommandContext(ctx, program, "--version").CombinedOutput()
		if err != nil {
			return nil, fmt.Errorf("cannot get the version of %s: %w: %s", name, err, text)
		}
		out[name] = number.FindString(string(text))
		if out[name] == "" {
			return nil, fmt.Errorf("cannot find the version of %s in %q", name, text)
		}
	}
	return out, nil
}

// RequireFaults is like Require, but also checks for nftables, the tools for ext4 images, and loop
// devices. Tests that inject network and disk faults need them.
func RequireFaults(t testingT) {
	t.Helper()
	if missing := AbsentForFaults(); len(missing) > 0 {
		Missing(t, missing...)
	}
}

// AbsentForFaults returns the requirements of RequireFaults that this machine does not meet.
func AbsentForFaults() []string {
	missing := missingRequirements()
	for deb, program := range map[string]string{"nftables": "nft", "e2fsprogs": "mkfs.ext4", "mount": "losetup"} {
		if _, err := exec.LookPath(program); err != nil {
			missing = append(missing, "the Debian package "+deb+" ("+program+" is not in PATH)")
		}
	}
	if _, err := os.Stat("/dev/loop-control"); err != nil {
		missing = append(missing, "loop devices in the kernel (/dev/loop-control)")
	}
	return missing
}

package daemon

import (
	"bytes"
	"os"
	"runtime"
	"testing"
	"unsafe"

	"golang.org/x/sys/unix"
)

// The runtime writes zeros to an allocation that overlaps freed memory, as the ballast may after the first collection.
func TestBallastIsNotResident(t *testing.T) {
	runtime.KeepAlive(bytes.Repeat([]byte{1}, 2*minGarbage))
	runtime.GC()
	var pages []byte
	for _, piece := range newBallast(0) {
		piece = wholePages(piece)
		state := make([]byte, len(piece)/os.Getpagesize())
		if _, _, errno := unix.Syscall(unix.SYS_MINCORE, uintptr(unsafe.Pointer(&piece[0])), uintptr(len(piece)), uintptr(unsafe.Pointer(&state[0]))); errno != 0 {
			t.Fatal(errno)
		}
		pages = append(pages, state...)
	}
	if resident := bytes.Count(pages, []byte{1}); resident > len(pages)/8 { // a huge page may reach into each end
		t.Errorf("%d of %d pages are resident", resident, len(pages))
	}
}

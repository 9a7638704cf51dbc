/* A release aborts on a panic, and has no symbols for a backtrace. So nothing reads these tables. */
SECTIONS { /DISCARD/ : { *(.eh_frame) } } INSERT AFTER .text;

# FAI reads this file after it has unpacked the base file.
skiptask configure
ctam
"$FAI/configure" || die "The installation has failed, and the host cannot boot. The log is $LOGDIR/fai.log. To start again, use an image with --wipe"

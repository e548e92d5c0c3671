// Overlays: a modal dialog and a dropdown menu.
import type { ComponentChildren } from 'preact';
import { useEffect, useLayoutEffect, useRef, useState } from 'preact/hooks';
import { Button } from './controls.js';
import type { IconName } from './Icon.js';

interface DialogProps {
  title: string;
  close: () => void;
  /** If true, the dialog has no header. */
  plain?: boolean;
  wide?: boolean;
  children: ComponentChildren;
}

/**
 * A modal dialog. The browser traps the focus and restores it on close. The initial focus goes to the first input
 * field, or else to the dialog itself, but never to the Close button.
 */
export function Dialog({ title, close, plain, wide, children }: DialogProps) {
  const dialog = useRef<HTMLDialogElement>(null);
  useLayoutEffect(() => {
    // a layout effect, so that the dialog has the focus before the next key press
    const element = dialog.current!;
    element.showModal();
    if (element.querySelector('header')?.contains(document.activeElement)) {
      (element.querySelector<HTMLElement>('input, select, textarea') ?? element).focus();
    }
    return () => element.close();
  }, []);
  return (
    <dialog
      ref={dialog}
      tabIndex={-1}
      aria-label={title}
      class={`dialog ${plain ? 'plain' : ''} ${wide ? 'wide' : ''}`}
      onCancel={(event) => {
        event.preventDefault();
        close();
      }}
      onMouseDown={(event) => event.target === dialog.current && close()}
    >
      {!plain && (
        <header>
          <h1>{title}</h1>
          <Button icon="close" bare onClick={close}>
            Close
          </Button>
        </header>
      )}
      {children}
    </dialog>
  );
}

export interface MenuItem {
  title: string;
  note?: string;
  icon?: IconName;
  danger?: boolean;
  run: () => void;
}

/** A button that opens a menu of actions. */
export function Menu({
  title,
  icon,
  bare,
  items,
}: {
  title: string;
  icon?: IconName;
  bare?: boolean;
  items: MenuItem[];
}) {
  const [open, setOpen] = useState(false);
  const root = useRef<HTMLDivElement>(null);

  const entries = () => [...root.current!.querySelectorAll<HTMLElement>('[role=menuitem]')];
  useEffect(() => {
    if (!open) {
      return;
    }
    entries()[0]?.focus();
    const leave = (event: Event) => root.current!.contains(event.target as Node) || setOpen(false);
    addEventListener('pointerdown', leave);
    return () => removeEventListener('pointerdown', leave);
  }, [open]);

  function closeMenu(): void {
    setOpen(false);
    root.current!.querySelector('button')!.focus();
  }
  function press(event: KeyboardEvent): void {
    const all = entries();
    const at = all.indexOf(document.activeElement as HTMLElement);
    const to = { ArrowDown: at + 1, ArrowUp: at - 1, Home: 0, End: -1 }[event.key];
    if (open && to !== undefined) {
      event.preventDefault();
      all.at(to % all.length)!.focus();
    } else if (open && (event.key === 'Escape' || event.key === 'Tab')) {
      event.preventDefault();
      closeMenu();
    }
  }

  return (
    <div class="menu" ref={root} onKeyDown={press}>
      <Button icon={icon} bare={bare} aria-haspopup="menu" aria-expanded={open} onClick={() => setOpen(!open)}>
        {title}
      </Button>
      {open && (
        <div role="menu" aria-label={title}>
          {items.map((item) => (
            <Button
              key={item.title}
              role="menuitem"
              tabIndex={-1}
              icon={item.icon}
              danger={item.danger}
              onClick={() => {
                closeMenu();
                item.run();
              }}
            >
              {item.title}
              {item.note && <small>{item.note}</small>}
            </Button>
          ))}
        </div>
      )}
    </div>
  );
}

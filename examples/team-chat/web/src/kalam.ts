// Written by `kalam types`; do not edit.
import type { FileRef } from '@kalamdb/client';

export interface TeamCounters {
  room: string;
  total: string;
}
export interface TeamCountersNew {
  room: string;
  total: string;
}

export interface TeamLatest {
  room: string;
  number: string;
  message: string | null;
  sender: string | null;
  preview: string | null;
}
export interface TeamLatestNew {
  room: string;
  number: string;
  message?: string | null;
  sender?: string | null;
  preview?: string | null;
}

export interface TeamMarks {
  room: string;
  seen: string;
}
export interface TeamMarksNew {
  room: string;
  seen: string;
}

export interface TeamMembers {
  user_id: string;
  room: string;
  name: string;
  since: string;
  start: string;
}
export interface TeamMembersNew {
  user_id?: string;
  room: string;
  name: string;
  since?: string;
  start?: string;
}

export interface TeamMessages {
  id: string;
  room: string;
  sender: string;
  sent_at: Date;
  body: string;
  reply_to: string | null;
  attachment: FileRef | null;
  number: string;
}
export interface TeamMessagesNew {
  id?: string;
  room: string;
  sender?: string;
  sent_at?: Date;
  body: string;
  reply_to?: string | null;
  attachment?: FileRef | Blob | null;
  number?: string;
}

export interface TeamPeople {
  id: string;
  name: string;
}
export interface TeamPeopleNew {
  id?: string;
  name: string;
}

export interface TeamReactions {
  room: string;
  message: string;
  emoji: string;
  sender: string;
}
export interface TeamReactionsNew {
  room: string;
  message: string;
  emoji: string;
  sender?: string;
}

export interface TeamRooms {
  id: string;
  name: string;
  invitation: string;
}
export interface TeamRoomsNew {
  id?: string;
  name: string;
  invitation?: string;
}

export interface TeamTyping {
  room: string;
  sender: string;
  typed_at: Date;
  draft: string | null;
}
export interface TeamTypingNew {
  room: string;
  sender?: string;
  typed_at?: Date;
  draft?: string | null;
}

/** The row type and the insert type of each table. */
export interface Schema {
  'team.counters': { row: TeamCounters; new: TeamCountersNew };
  'team.latest': { row: TeamLatest; new: TeamLatestNew };
  'team.marks': { row: TeamMarks; new: TeamMarksNew };
  'team.members': { row: TeamMembers; new: TeamMembersNew };
  'team.messages': { row: TeamMessages; new: TeamMessagesNew };
  'team.people': { row: TeamPeople; new: TeamPeopleNew };
  'team.reactions': { row: TeamReactions; new: TeamReactionsNew };
  'team.rooms': { row: TeamRooms; new: TeamRoomsNew };
  'team.typing': { row: TeamTyping; new: TeamTypingNew };
  'team.create_room()': { row: { result: string | null }; new: { title: string | null; } };
  'team.find_admin()': { row: { result: string | null }; new: { room_id: string | null; } };
  'team.join_room()': { row: { result: string | null }; new: { code: string | null; } };
  'team.remove_member()': { row: { result: unknown | null }; new: { room_id: string | null; member: string | null; } };
}
